"""Parses a volume's backup schedule and retention, such as `offsite every=6h last=8 daily=7 weekly=4` in the `shoal.backup` label.

Compose files can also use a map: {to: offsite, every: 6h, keep: {last: 8, daily: 7, weekly: 4}}.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from common.notation.fields import parse_int_field
from common.notation.times import parse_duration_with_days
from common.notation.units import parse_duration

if TYPE_CHECKING:
    from common.model import BackupSchedule


BACKUP_LABEL = "shoal.backup"
BACKUP_KEYS = ("to", "every", "keep")
DEFAULT_BACKUP_INTERVAL = "24h"
RETENTION_PERIODS = ("last", "hourly", "daily", "weekly", "monthly", "yearly")
_MINUTE = 60 * 10**9  # nanoseconds
_DAY = 24 * 60 * _MINUTE
MAX_RETAINED = 10_000
_SYNTAX_HINT = "expected a target and options, such as `offsite every=6h last=8 daily=7 weekly=4`"


def format_backup_label(value: Mapping[str, Any] | str | bool) -> str:
    """Convert the compose value to the label's syntax. Raises ValueError."""
    if value is False or value == "off":
        raise ValueError(
            "backup cannot be set to off: remove the key to disable backups, or use {to: off} for a target with that name"
        )
    if isinstance(value, str):
        text = value
    elif not isinstance(value, dict):
        raise ValueError(f"invalid backup {value!r}: {_SYNTAX_HINT}")
    else:
        keep = value.get("keep") or {}
        if unknown := [*(value.keys() - {*BACKUP_KEYS})]:
            raise ValueError(f"unknown backup option {unknown[0]!r}: supported options are to, every and keep")
        if not isinstance(keep, dict):
            raise ValueError(
                f"invalid value {keep!r} for keep: expected a mapping such as {{last: 8, daily: 7, weekly: 4}}"
            )
        settings = ({"every": value["every"]} if value.get("every") else {}) | keep
        text = " ".join([str(value.get("to") or ""), *(f"{name}={setting}" for name, setting in settings.items())])
    text = _convert_days(text)
    parse_backup_schedule(text)
    return text


def _convert_days(text: str) -> str:
    """Write an interval such as 1d in seconds. The label keeps to Go's notation, which managers of every release parse."""
    return re.sub(r"(?<= every=)[0-9.]+d\S*", lambda match: f"{parse_duration_with_days(match[0]) // 10**9}s", text)


def parse_schedule_options(
    target: str, every: str = DEFAULT_BACKUP_INTERVAL, keep: Iterable[str] = ()
) -> BackupSchedule:
    """Parse the arguments of `shoal cluster backup-schedule set`. Raises ValueError."""
    text = " ".join([target, f"every={every}", *",".join(keep).split(",")])
    return parse_backup_schedule(_convert_days(text))


def format_retention(keep: Mapping[str, int]) -> str:
    return ",".join(f"{period}={count}" for period, count in keep.items())


def parse_backup_schedule(text: str) -> BackupSchedule:
    """Parse the label. The interval defaults to one day. Raises ValueError."""
    from common.model import BackupSchedule

    target, *settings = text.split(" ")
    if not target or "=" in target:
        raise ValueError(f"backup {text!r} has no target: {_SYNTAX_HINT}")
    every, keep = _DAY, {}
    for setting in filter(None, settings):
        name, _, value = setting.partition("=")
        if name == "every":
            every = parse_duration(value)
        elif name in RETENTION_PERIODS:
            keep[name] = parse_int_field(name, value)
        else:
            raise ValueError(
                f"unknown backup option {name!r}: supported options are every, {', '.join(RETENTION_PERIODS)}"
            )
    if not _MINUTE <= every <= 366 * _DAY:
        raise ValueError("the backup interval must be between 1 minute and 366 days")
    if any(not 0 < count <= MAX_RETAINED for count in keep.values()):
        raise ValueError(f"the number of backups to keep must be between 1 and {MAX_RETAINED}")
    return BackupSchedule(to=target, every=every, keep=keep)
