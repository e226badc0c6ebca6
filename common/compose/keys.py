"""Validates the keys of maps in a compose file and suggests corrections."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.scalars import format_scalar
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
_COMMON_ABBREVIATIONS = {"env": "environment", "envs": "environment", "cmd": "command", "cpu": "cpus", "mem": "memory"}


def check_map(value: Any, where: str) -> dict[str, Any]:
    """Return `value` as a map, treating null as empty. Raises ComposeError."""
    if not isinstance(value or {}, dict):
        raise not_a_map_error(value, where)
    return value or {}


def not_a_map_error(value: Any, where: str) -> ComposeError:
    """Build the error for a value that should have been a map."""
    if isinstance(value, list):
        return ComposeError(where, "a map is needed, not a list: leave out the dashes")
    key, colon, rest = format_scalar(value).partition(":")
    if colon and rest and " " not in key and not rest.startswith("//"):
        return ComposeError(where, f"a space is missing behind the colon: write '{key}: {rest}'")
    return ComposeError(where, f"a map is needed ('key: value' in lines below it), not {format_scalar(value)!r}")


def check_keys(value: Any, known: Collection[str], where: str) -> dict[str, Any]:
    """Return `value` as a map, treating null as empty. Raises ComposeError for an unknown key."""
    given = check_map(value, where)
    for key in given:
        if key not in known and not key.startswith("x-"):
            raise _unknown_key_error(key, known, where)
    return given


def with_x_aliases(given: Mapping[str, Any], own: Iterable[str]) -> dict[str, Any]:
    """Accept Shoal's `own` keys with an `x-` prefix too. Docker's tools ignore such keys but reject other unknown ones."""
    return {**given, **{key: given[f"x-{key}"] for key in own if f"x-{key}" in given}}


def _unknown_key_error(key: str, known: Collection[str], where: str) -> ComposeError:
    near = _COMMON_ABBREVIATIONS.get(key, "")
    near = near if near in known else closest_match(key, known)
    if place := _correct_parent(key, known):
        hint = f": put it under {place}"
    elif near:
        hint = f": did you mean {near!r}?"
    else:
        hint = f". Known are {', '.join(sorted(known))}" if len(known) <= _MAX_LISTED_KEYS else ": leave it out"
    return ComposeError(
        where,
        f"unsupported key {key!r}{hint}",
        at=f"{where}.{key}".lstrip("."),
        instead=f"{where}.{near}" if near else "",
    )


def _correct_parent(key: str, known: Collection[str]) -> str:
    """Return the correct parent of a misplaced key relative to the current map, such as `resources.limits`."""
    place = _CORRECT_PARENTS.get(key, "").split(".")
    return next((".".join(place[depth:]) for depth, name in enumerate(place) if name in known), "")
