"""Parses a compose service's `develop` key, which defines how a client reacts to file changes. Managers only validate it."""

from __future__ import annotations

from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.extensions import parse_lifecycle_hook
from common.compose.keys import check_compose_keys
from common.compose.values import as_bool, as_str, as_str_list, parse_each

REBUILD, RESTART, SYNC, SYNC_RESTART, SYNC_EXEC = "rebuild", "restart", "sync", "sync+restart", "sync+exec"
_ACTIONS = (REBUILD, RESTART, SYNC, SYNC_RESTART, SYNC_EXEC)
_KEYS = ("action", "exec", "ignore", "include", "initial_sync", "path", "target")
_FORMER_INITIAL_SYNC = "x-initialSync"  # Compose still accepts it


class DevelopWatchRule(NamedTuple):
    """Holds one entry of `develop.watch`. `command` is an API hook, and `where` is the entry's path in the file."""

    where: str
    path: str
    action: str
    target: str
    ignore: tuple[str, ...]
    include: tuple[str, ...]
    initial_sync: bool
    command: dict[str, Any]

    @property
    def syncs_files(self) -> bool:
        return self.action.startswith(SYNC)


def parse_watch_rules(value: Any, where: str) -> list[DevelopWatchRule]:
    return parse_each(check_compose_keys(value, ("watch",), where).get("watch"), f"{where}.watch", _parse_watch_rule)


def _parse_watch_rule(value: Any, where: str) -> DevelopWatchRule:
    entry = check_compose_keys(value, _KEYS, where)
    rule = DevelopWatchRule(
        where,
        as_str(entry.get("path"), f"{where}.path"),
        as_str(entry.get("action"), f"{where}.action"),
        as_str(entry.get("target"), f"{where}.target"),
        tuple(as_str_list(entry.get("ignore"), f"{where}.ignore")),
        tuple(as_str_list(entry.get("include"), f"{where}.include")),
        as_bool(entry.get("initial_sync", entry.get(_FORMER_INITIAL_SYNC)), f"{where}.initial_sync"),
        parse_lifecycle_hook(entry["exec"], f"{where}.exec") if entry.get("exec") else {},
    )
    if not rule.path:
        raise ComposeError(where, "path is required", at=f"{where}.path")
    if rule.action not in _ACTIONS:
        raise ComposeError(f"{where}.action", f"unknown action {rule.action!r}: use {', '.join(_ACTIONS)}")
    return rule
