"""Translates `x-shoal` of a compose volume into labels on the mounts that use it (common/specs/volume_labels.py)."""

from __future__ import annotations

import shlex
from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_keys
from common.compose.values import ValueParser, as_bool, as_command, as_str, map_fields
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL
from common.notation.backups import format_backup_label
from common.specs.volume_labels import LABEL_PREFIX, parse_placement_spec


def _on_off(value: Any, where: str) -> str:
    return "on" if as_bool(value, where) else "off"


def _command(value: Any, where: str) -> str:
    return shlex.join(as_command(value, where))


def _backup(value: Any, where: str) -> str:
    try:
        return format_backup_label(value)
    except ValueError as error:
        raise ComposeError(where, str(error)) from None


_KEYS: dict[str, tuple[str, ValueParser]] = {
    "copies": (f"{LABEL_PREFIX}copies", as_str),
    "after": (f"{LABEL_PREFIX}after", as_str),
    "pause": (f"{LABEL_PREFIX}pause", _on_off),
    "before": (f"{LABEL_PREFIX}before", _command),
    "behind": (f"{LABEL_PREFIX}behind", _command),
    "backup": (f"{LABEL_PREFIX}backup", _backup),
}


def translate_volume_options(entry: dict[str, Any], where: str) -> dict[str, str]:
    """Return the mount labels for the volume entry at path `where`. Raises ComposeError."""
    place = f"{where}.x-shoal"
    own = check_keys(entry.get("x-shoal"), ("empty", *_KEYS), place)
    found: dict[str, str] = map_fields(own, _KEYS, place)
    for label, value in found.items():
        try:
            parse_placement_spec("", {label: value})
        except ValueError as error:
            key = label.removeprefix(LABEL_PREFIX)
            raise ComposeError(f"{place}.{key}", str(error).removeprefix(f"{label}: ")) from None
    for other, why in (("driver_opts", "what they lead to is on no node"), ("external", "write its `name` instead")):
        if found and entry.get(other):
            raise ComposeError(place, f"{', '.join(own)} cannot stand beside {other}: {why}")
    return {**found, **_empty_policy_labels(own, found, place)}


def _empty_policy_labels(own: dict[str, Any], found: dict[str, str], place: str) -> dict[str, str]:
    wish = as_str(own.get("empty"), f"{place}.empty")
    if wish not in ("", EMPTY_ALLOWED):
        raise ComposeError(f"{place}.empty", f"{wish!r} is not known: write {EMPTY_ALLOWED}, or leave it out")
    if wish and found.keys() == {f"{LABEL_PREFIX}after"}:
        return {f"{LABEL_PREFIX}anew": "on"}
    if wish and found:
        raise ComposeError(
            f"{place}.empty", "a volume with which tasks may begin empty has no data to keep: leave one out"
        )
    return {EMPTY_LABEL: EMPTY_ALLOWED} if wish else {}
