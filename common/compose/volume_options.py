"""Translates `x-shoal` of a compose volume into labels on the mounts that use it (common/specs/volume_labels.py)."""

from __future__ import annotations

import shlex
from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.values import (
    ValueParser,
    as_bool,
    as_command,
    as_labels,
    as_str,
    as_str_list,
    translate_keys_to_api_fields,
)
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL
from common.notation.backups import format_backup_label
from common.notation.renamed import VOLUME_KEYS
from common.specs.volume_labels import (
    COPIES_LABEL,
    FAILOVER_AFTER_LABEL,
    LABEL_PREFIX,
    REPROVISION_LABEL,
    parse_placement_spec,
)


def _on_off(value: Any, where: str) -> str:
    return "on" if as_bool(value, where) else "off"


def _command(value: Any, where: str) -> str:
    return shlex.join(as_command(value, where))


def _backup(value: Any, where: str) -> str:
    try:
        return format_backup_label(value)
    except ValueError as error:
        raise ComposeError(where, str(error)) from None


_LABELS: dict[str, tuple[str, ValueParser]] = {  # key → (stored label, parser)
    "copies": (COPIES_LABEL, as_str),
    "every": (f"{LABEL_PREFIX}every", as_str),
    "failover_after": (FAILOVER_AFTER_LABEL, as_str),
    "pause": (f"{LABEL_PREFIX}pause", _on_off),
    "pre_copy": (f"{LABEL_PREFIX}before", _command),
    "post_copy": (f"{LABEL_PREFIX}behind", _command),
    "backup": (f"{LABEL_PREFIX}backup", _backup),
}
KEYS = (*_LABELS, "empty")
REPLACES = "replaces"  # has no label, so that removing it replaces no task (manager/stacks/deploys/empty_volumes.py)


def translate_volume_options(entry: dict[str, Any], where: str) -> dict[str, str]:
    """Return the mount labels for the volume entry at path `where`. Raises ComposeError."""
    path = f"{where}.x-shoal"
    options = check_compose_keys(entry.get("x-shoal"), (*KEYS, REPLACES), path, VOLUME_KEYS)
    as_str_list(options.get(REPLACES), f"{path}.{REPLACES}")
    labels = _placement_labels(options, path)
    for other, reason in (("driver_opts", "the data is not stored on a node"), ("external", "set `name` instead")):
        if labels and entry.get(other):
            raise ComposeError(path, f"{', '.join(options)} cannot be combined with {other}: {reason}")
    return {**labels, **_empty_policy_labels(options, labels, path)}


def requests_replicas(entry: dict[str, Any]) -> bool:
    """Return whether a volume entry sets `copies`. Its other keys may still have their old names."""
    try:
        labels = as_labels(entry.get("labels"), "")
        options = require_compose_map(entry.get("x-shoal"), "")
    except ComposeError:
        return False
    return str(options.get("copies", labels.get(COPIES_LABEL, 0))) != "0"


def parse_volume_options(options: dict[str, Any], where: str) -> dict[str, str]:
    """Return the mount labels for the options of a volume that a node stores. Raises ComposeError."""
    labels = _placement_labels(options, where)
    return {**labels, **_empty_policy_labels(options, labels, where)}


def _placement_labels(options: dict[str, Any], path: str) -> dict[str, str]:
    labels: dict[str, str] = translate_keys_to_api_fields(options, _LABELS, path)
    for label, value in labels.items():
        try:
            parse_placement_spec("", {label: value})
        except ValueError as error:
            key = VOLUME_KEYS.current_name(label.removeprefix(LABEL_PREFIX))
            raise ComposeError(f"{path}.{key}", str(error).removeprefix(f"{LABEL_PREFIX}{key}: ")) from None
    return labels


def _empty_policy_labels(options: dict[str, Any], labels: dict[str, str], where: str) -> dict[str, str]:
    policy = as_str(options.get("empty"), f"{where}.empty")
    if policy not in ("", EMPTY_ALLOWED):
        raise ComposeError(f"{where}.empty", f"invalid value {policy!r}: use {EMPTY_ALLOWED}, or remove the key")
    if policy and labels.keys() == {FAILOVER_AFTER_LABEL}:
        return {REPROVISION_LABEL: "on"}
    if policy and labels:
        raise ComposeError(
            f"{where}.empty",
            "cannot be combined with replication or backup options: a volume that may start empty has no data to protect",
        )
    return {EMPTY_LABEL: EMPTY_ALLOWED} if policy else {}
