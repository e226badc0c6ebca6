"""Defines which route settings need a newer HAProxy than the oldest supported one."""

from __future__ import annotations

from common.model import WebRoute

FULL_SUPPORT_HAPROXY = (2, 6)  # has Lua filters, and an HTTP client that can connect to a UNIX socket


def describe_unsupported_setting(route: WebRoute, version: tuple[int, ...], node: str = "the node") -> str:
    """Return why this version of HAProxy cannot serve the route, or "" if it can."""
    if version >= FULL_SUPPORT_HAPROXY or not (route.login or route.max_body):
        return ""

    setting = "forward_auth" if route.login else "max_body"
    required = ".".join(map(str, FULL_SUPPORT_HAPROXY))
    installed = ".".join(map(str, version))
    return f"{setting} requires HAProxy {required} or later, but {node} has {installed}: upgrade it"
