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


def check_route(address: WebRoute) -> None:
    """Raise InvalidArgument if the route is invalid."""
    what = f"invalid web address {address.host_path!r}"
    try:
        if parse_route(address.host_path).get("Host") != address.host:
            raise ValueError(f"{what}: write the name in lower case")
        for name in address.also:
            if not normalize_hostname(name):
                raise ValueError(
                    f"{name!r} in also is not a hostname: write a name such as www.example.com, without a scheme, port or path"
                )
        for name in (address.host, *map(normalize_hostname, address.also)):
            _check_ip_host(name, address)
        for network in address.allow:
            ip_network(network)
    except ValueError as error:
        raise InvalidArgument(str(error) if str(error).startswith("invalid web") else f"{what}: {error}") from None
    for field, known in _CHOICES.items():
        if (value := getattr(address, field)) not in known:
            raise InvalidArgument(
                f"{what}: unknown {field.replace('_', ' ')} {value!r}: use {', '.join(filter(None, known))}"
            )
    if address.port > MAX_PORT:
        raise InvalidArgument(f"{what}: port {address.port} is not within 1 to {MAX_PORT}")
    if address.rate and not _RATE.fullmatch(address.rate):
        raise InvalidArgument(
            f"{what}: invalid rate {address.rate!r}: write requests of one client in a time, as 20/s or 100/m"
        )
    _check_strings(address, what)


def _check_ip_host(name: str, address: WebRoute) -> None:
    """Raise ValueError if a name that ends in a number is not an IP address or uses TLS.

    Browsers treat such names as IP addresses and send no SNI for them.
    """
    if name.rpartition(".")[2].isdigit():
        ip_address(name)
        if address.tls != TLS_OFF:
            raise ValueError(
                f"{name} is an IP address, and HTTPS needs a name: write http://{name}, or a name that leads there"
            )


def _check_strings(address: WebRoute, what: str) -> None:
    for headers in (address.headers, address.request_headers):
        for name, value in headers.items():
            if not _HEADER.fullmatch(name) or not value.isprintable():
                raise InvalidArgument(f"{what}: invalid header {name!r}: a name and one line of text are needed")
    for url in filter(None, (address.redirect, address.login)):
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or not url.isprintable() or " " in url:
            advice = f": write https://{url}" if "/" not in url else ""
            raise InvalidArgument(f"{what}: {url!r} is no address as https://shop.example.com{advice}")
    if any(":" not in user or not user.isprintable() for user in address.users):
        raise InvalidArgument(f"{what}: users are lines NAME:HASH, as `htpasswd -nB NAME` writes them")
    for status in address.errors:
        if status not in _ERROR_PAGE_STATUSES:
            raise InvalidArgument(
                f"{what}: there is no own page for status {status!r}: use {', '.join(_ERROR_PAGE_STATUSES)}"
            )
    if any(not line.isprintable() for line in address.raw):
        raise InvalidArgument(f"{what}: a raw line holds control characters")
