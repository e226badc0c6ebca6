"""Builds URL paths and query strings for the Engine API."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from cli.api.errors import CliError

CLUSTER_PATH = "/shoal/v1/cluster"
STACKS_PATH = f"{CLUSTER_PATH}/stacks"


def percent_encode(text: str, safe: bytes = b"") -> str:
    return quote(text, safe)


def object_path(kind: str, name: str, action: str = "") -> str:
    """Return an object's path: object_path("containers", "web", "json") → "/containers/web/json"."""
    return _build_path(kind, name, action, b":")


def image_api_path(name: str, action: str = "") -> str:
    """Return an image's path. Slashes in the name are not escaped."""
    return _build_path("images", name, action, b"/:@")


def stack_api_path(name: str, action: str = "") -> str:
    return CLUSTER_PATH + object_path("stacks", name, action)


def with_query(path: str, query: Mapping[str, Any]) -> str:
    """Append a query string to `path`.

    None and empty dicts are omitted, booleans become 1 and 0, dicts become JSON, and lists repeat the parameter.
    """
    pairs = [
        f"{percent_encode(name)}={percent_encode(_format_query_value(value))}"
        for name, values in query.items()
        for value in (values if isinstance(values, (list, tuple)) else (values,))
        if value is not None and value != {}
    ]
    return f"{path}?{'&'.join(pairs)}" if pairs else path


def _build_path(kind: str, name: str, action: str, safe: bytes) -> str:
    if not name.strip():
        raise CliError(f"invalid name or ID for {kind}: value is empty")
    path = f"/{kind}/{percent_encode(name, safe)}"
    return f"{path}/{action}" if action else path


def _format_query_value(value: Any) -> str:
    if isinstance(value, bool):
        return "1" if value else "0"
    if isinstance(value, dict):
        return json.dumps(value)
    return str(value)
