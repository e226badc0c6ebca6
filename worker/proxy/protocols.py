"""Describes the protocols, other than plain HTTP/1.1, in which the proxy talks to a route's tasks."""

from __future__ import annotations

from common.model import WebRoute

HTTP2_PROTOCOL_OPTIONS = {"h2c": "proto h2", "https": "ssl verify none alpn h2,http/1.1"}


def reuses_connections(route: WebRoute) -> bool:
    """Return whether the route's unsafe requests reuse connections to its tasks."""
    return route.protocol in HTTP2_PROTOCOL_OPTIONS
