"""Protects against CSRF and DNS rebinding, so that requests triggered by a web page are not treated as the user's own."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

from aiohttp import web

from common.api import http
from common.errors import Forbidden

_CROSS_ORIGIN_SITES = frozenset({"cross-site", "same-site"})  # Sec-Fetch-Site values


def check_origin(headers: Mapping[str, str]) -> None:
    """Raise Forbidden for a request from another origin. Clients other than browsers send no Origin and are allowed."""
    origin, host = headers.get("Origin"), headers.get("Host", "")
    foreign = origin is not None and origin.partition("://")[2].lower() != host.lower()
    if foreign or headers.get("Sec-Fetch-Site") in _CROSS_ORIGIN_SITES:
        raise Forbidden(f"cross-origin requests are not allowed (Origin: {origin or 'not set'})")


def check_loopback_host_header(headers: Mapping[str, str]) -> None:
    """Raise Forbidden if the Host header is not a loopback name, which indicates DNS rebinding."""
    host = headers.get("Host")
    if host is not None and not is_loopback(host):
        raise Forbidden(f"host {host!r} is not a loopback address: use localhost, 127.0.0.1 or [::1]")


@web.middleware
async def loopback_only_middleware(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Check the Host and Origin of requests to an unauthenticated loopback port."""
    check_loopback_host_header(request.headers)
    check_origin(request.headers)
    return await handler(request)


@web.middleware
async def reject_cross_origin(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Check the Origin of TLS requests, because a browser presents its client certificate on behalf of any page."""
    if request.secure:
        check_origin(request.headers)
    return await handler(request)


def is_loopback(host: str) -> bool:
    """Return whether a host, with or without a port, is a loopback name or address."""
    try:
        name = (urlsplit(f"//{host}").hostname or "").rstrip(".")
    except ValueError:
        return False
    if name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False
