"""Validates a single route in isolation, regardless of where it was defined."""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from common.errors import InvalidArgument
from common.model.web import TLS_OFF, WebRoute
from common.notation.web import normalize_hostname, parse_route

MAX_PORT = 65535
_CHOICES = {
    "tls": ("", "off", "both", "passthrough"),
    "protocol": ("", "http", "h2c", "https"),
    "proxy_protocol": ("", "v1", "v2"),
}
_HEADER = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")  # RFC 9110, 5.6.2
_RATE = re.compile(r"[1-9][0-9]{0,8}/(s|m|h)")
_ERROR_PAGE_STATUSES = (
    "400",
    "401",
    "403",
    "404",
    "405",
    "408",
    "410",
    "413",
    "425",
    "429",
    "500",
    "501",
    "502",
    "503",
    "504",
)


def check_route(route: WebRoute) -> None:
    """Raise InvalidArgument if the route is invalid."""
    prefix = f"invalid web address {route.host_path!r}"
    try:
        if parse_route(route.host_path).get("Host") != route.host:
            raise ValueError(f"{prefix}: write the name in lower case")
        for name in route.also:
            if not normalize_hostname(name):
                raise ValueError(
                    f"{name!r} in also is not a hostname: write a name such as www.example.com, without a scheme, port or path"
                )
        for name in (route.host, *map(normalize_hostname, route.also)):
            _check_ip_host(name, route)
        for network in route.allow:
            ip_network(network)
    except ValueError as error:
        raise InvalidArgument(str(error) if str(error).startswith("invalid web") else f"{prefix}: {error}") from None
    for field, choices in _CHOICES.items():
        if (value := getattr(route, field)) not in choices:
            raise InvalidArgument(
                f"{prefix}: unknown {field.replace('_', ' ')} {value!r}: use {', '.join(filter(None, choices))}"
            )
    if route.port > MAX_PORT:
        raise InvalidArgument(f"{prefix}: port {route.port} is not within 1 to {MAX_PORT}")
    if route.rate and not _RATE.fullmatch(route.rate):
        raise InvalidArgument(
            f"{prefix}: invalid rate {route.rate!r}: write requests of one client in a time, as 20/s or 100/m"
        )
    _check_strings(route, prefix)


def _check_ip_host(name: str, route: WebRoute) -> None:
    """Raise ValueError if a name that ends in a number is not an IP address or uses TLS.

    Browsers treat such names as IP addresses and send no SNI for them.
    """
    if name.rpartition(".")[2].isdigit():
        ip_address(name)
        if route.tls != TLS_OFF:
            raise ValueError(
                f"{name} is an IP address, and HTTPS needs a name: write http://{name}, or a name that leads there"
            )


def _check_strings(route: WebRoute, prefix: str) -> None:
    for headers in (route.headers, route.request_headers):
        for name, value in headers.items():
            if not _HEADER.fullmatch(name) or not value.isprintable():
                raise InvalidArgument(f"{prefix}: invalid header {name!r}: a name and one line of text are needed")
    for url in filter(None, (route.redirect, route.login)):
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or not url.isprintable() or " " in url:
            hint = f": write https://{url}" if "/" not in url else ""
            raise InvalidArgument(f"{prefix}: {url!r} is no address as https://shop.example.com{hint}")
    if any(":" not in user or not user.isprintable() for user in route.users):
        raise InvalidArgument(f"{prefix}: users are lines NAME:HASH, as `htpasswd -nB NAME` writes them")
    for status in route.errors:
        if status not in _ERROR_PAGE_STATUSES:
            raise InvalidArgument(
                f"{prefix}: there is no own page for status {status!r}: use {', '.join(_ERROR_PAGE_STATUSES)}"
            )
    if any(not line.isprintable() for line in route.raw):
        raise InvalidArgument(f"{prefix}: a raw line holds control characters")
