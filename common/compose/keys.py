"""Validates the keys of maps in a compose file and suggests corrections."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.scalars import format_yaml_scalar
from common.notation.renamed import NO_RENAMES, RenamedKeys
from common.text.suggest import closest_match

_MAX_LISTED_KEYS = 10
_CORRECT_PARENTS: Mapping[str, str] = {  # keys that are often misplaced, and their correct parent
    **dict.fromkeys(("args", "context", "dockerfile", "target"), "build"),
    **dict.fromkeys(("mode", "placement", "replicas", "resources", "restart_policy", "update_config"), "deploy"),
    **dict.fromkeys(("constraints", "preferences", "max_replicas_per_node"), "deploy.placement"),
    **dict.fromkeys(("limits", "reservations"), "deploy.resources"),
    **dict.fromkeys(("memory", "pids"), "deploy.resources.limits"),
    **dict.fromkeys(("interval", "retries", "start_period", "test", "timeout"), "healthcheck"),
    **dict.fromkeys(("ipv4_address", "aliases"), "networks.NAME"),
}
_VOLUME_OPTION_HINTS = {  # for volume options that users put on a service
    "copies": "to replicate data, move it under volumes.NAME.x-shoal; to run more tasks, set deploy.replicas",
    "backup": "move it under volumes.NAME.x-shoal",
    "failover_after": "move it under volumes.NAME.x-shoal",
}
_COMMON_ABBREVIATIONS = {
    "env": "environment",
    "envs": "environment",
    "cmd": "command",
    "cpu": "cpus",
    "mem": "memory",
    "copy": "copies",
}


def require_compose_map(value: Any, where: str) -> dict[str, Any]:
    """Return `value` as a map, treating null as empty. Raises ComposeError."""
    if not isinstance(value or {}, dict):
        raise not_a_map_error(value, where)
    return value or {}


def not_a_map_error(value: Any, where: str) -> ComposeError:
    if isinstance(value, list):
        return ComposeError(where, "must be a mapping, not a list: remove the dashes")
    key, colon, rest = format_yaml_scalar(value).partition(":")
    if colon and rest and " " not in key and not rest.startswith("//"):
        return ComposeError(where, f"missing space after the colon: use '{key}: {rest}'")
    return ComposeError(where, f"must be a mapping (indented 'key: value' lines), not {format_yaml_scalar(value)!r}")


def check_compose_keys(
    value: Any, allowed: Collection[str], where: str, renames: RenamedKeys = NO_RENAMES
) -> dict[str, Any]:
    """Return `value` as a map, treating null as empty. Raises ComposeError for an unknown key.

    If the key resembles an old name in `renames`, the error suggests the current name.
    """
    entry = require_compose_map(value, where)
    for key in entry:
        if key not in allowed and not key.startswith("x-"):
            raise _unknown_key_error(key, allowed, where, renames)
    return entry


def with_x_aliases(entry: Mapping[str, Any], keys: Iterable[str]) -> dict[str, Any]:
    """Also accept the Shoal-specific `keys` with an `x-` prefix, since Docker's tools reject unknown keys without it."""
    return {**entry, **{key: entry[f"x-{key}"] for key in keys if f"x-{key}" in entry}}


def _unknown_key_error(key: str, allowed: Collection[str], where: str, renames: RenamedKeys) -> ComposeError:
    if key in _VOLUME_OPTION_HINTS and where.startswith("services."):
        return ComposeError(where, f"unsupported key {key!r}: {_VOLUME_OPTION_HINTS[key]}", at=f"{where}.{key}")

    closest = _COMMON_ABBREVIATIONS.get(key, "")
    closest = (
        closest if closest in allowed else renames.current_name(closest_match(key, renames.with_old_names(allowed)))
    )
    if parent := _correct_parent(key, allowed):
        hint = f": move it under {parent}"
    elif closest:
        hint = f": did you mean {closest!r}?"
    else:
        hint = (
            f": supported keys are {', '.join(sorted(allowed))}" if len(allowed) <= _MAX_LISTED_KEYS else ": remove it"
        )
    return ComposeError(
        where,
        f"unsupported key {key!r}{hint}",
        at=f"{where}.{key}".lstrip("."),
        instead=f"{where}.{closest}" if closest else "",
    )


def _correct_parent(key: str, allowed: Collection[str]) -> str:
    """Return the correct parent of a misplaced key relative to the current map, such as `resources.limits`."""
    parents = _CORRECT_PARENTS.get(key, "").split(".")
    return next((".".join(parents[depth:]) for depth, name in enumerate(parents) if name in allowed), "")
