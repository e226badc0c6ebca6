"""Requests that a web page makes a browser send: a port that trusts whoever can reach it must not take them for its user's."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

from aiohttp import web

from common import http
from common.errors import Forbidden

_CROSS_ORIGIN_SITES = frozenset({"cross-site", "same-site"})  # browsers' word on what made them ask


def check_origin(headers: Mapping[str, str]) -> None:
    """Raises Forbidden where a page of another site asks. Programs that are no browsers name no origin."""
    origin, host = headers.get("Origin"), headers.get("Host", "")
    foreign = origin is not None and urlsplit(origin).netloc.lower() != host.lower()
    if foreign or headers.get("Sec-Fetch-Site") in _CROSS_ORIGIN_SITES:
        raise Forbidden(f"requests from web pages of other sites are refused (Origin: {origin or 'not given'})")


def check_host(headers: Mapping[str, str]) -> None:
    """Raises Forbidden where a port on loopback is asked by a name that somebody else may have given it."""
    host = headers.get("Host")
    if host is not None and not is_loopback(host):
        raise Forbidden(f"{host!r} is not an address of this machine's loopback: use localhost, 127.0.0.1 or [::1]")


@web.middleware
async def loopback_only(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """For a port on loopback that asks for no account."""
    check_host(request.headers)
    check_origin(request.headers)
    return await handler(request)


@web.middleware
async def reject_cross_origin(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """For a port whose clients have certificates: a browser shows its user's to any page that asks."""
    if request.secure:
        check_origin(request.headers)
    return await handler(request)


def is_loopback(host: str) -> bool:
    """Of an address with or without its port."""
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
