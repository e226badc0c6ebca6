"""Translates the `ulimits` of a service or a build."""

from __future__ import annotations

from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.values import as_int

Spec = dict[str, Any]


def translate_ulimits(value: Any, where: str) -> list[Spec]:
    if not isinstance(value or {}, dict):
        raise ComposeError(where, "must be a mapping, such as nofile: 1024")
    return [_ulimit(name, limit, f"{where}.{name}") for name, limit in sorted((value or {}).items())]


def _ulimit(name: str, value: Any, where: str) -> Spec:
    if not isinstance(value, dict):
        return {"Name": name, "Soft": as_int(value, where), "Hard": as_int(value, where)}
    entry = check_compose_keys(value, ("soft", "hard"), where)
    return {"Name": name, "Soft": as_int(entry.get("soft", 0), where), "Hard": as_int(entry.get("hard", 0), where)}
