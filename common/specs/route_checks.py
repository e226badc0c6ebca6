"""Validates a single route in isolation, regardless of where it was defined."""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from common.errors import InvalidArgument
from common.model.web import TLS_OFF, WebRoute
from common.notation.web import normalize_hostname, parse_web_route

MAX_PORT = 65535
MAX_ROUTE_TIMEOUT = 24 * 86400 * 10**9  # nanoseconds; HAProxy's timers overflow after 24.8 days
_MAX_BODY_LIMIT = 1 << 60  # bytes; HAProxy compares signed 64-bit integers
CHOICES = {
    "tls": ("", "off", "both", "passthrough"),
    "protocol": ("", "http", "h2c", "https"),
    "proxy_protocol": ("", "v1", "v2"),
}
_HEADER = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")  # RFC 9110, 5.6.2
ORIGIN = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://([A-Za-z0-9_.-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?")
RATE = re.compile(r"[1-9][0-9]{0,8}/(s|m|h)")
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


def check_web_route(route: WebRoute) -> None:
    prefix = f"invalid web route {route.host_path!r}"
    try:
        if parse_web_route(route.host_path).get("Host") != route.host:
            raise ValueError(f"{prefix}: the hostname must be lowercase")
        for name in route.redirect_from:
            if not normalize_hostname(name):
                raise ValueError(
                    f"{name!r} in redirect_from is not a hostname: use a name such as www.example.com, without a scheme, port or path"
                )
        for name in (route.host, *map(normalize_hostname, route.redirect_from)):
            _check_ip_host(name, route)
        for network in (*route.allow, *route.deny):
            _check_network(network)
    except ValueError as error:
        raise InvalidArgument(str(error) if str(error).startswith("invalid web") else f"{prefix}: {error}") from None
    for field, choices in CHOICES.items():
        if (value := getattr(route, field)) not in choices:
            raise InvalidArgument(
                f"{prefix}: unknown {field.replace('_', ' ')} {value!r}: use {', '.join(filter(None, choices))}"
            )
    if not 0 <= route.port <= MAX_PORT:
        raise InvalidArgument(f"{prefix}: port {route.port} is out of range (1 to {MAX_PORT})")
    if route.rate and not RATE.fullmatch(route.rate):
        raise InvalidArgument(
            f"{prefix}: invalid rate {route.rate!r}: expected a per-client request rate such as 20/s or 100/m"
        )
    if not 0 <= route.timeout <= MAX_ROUTE_TIMEOUT:
        raise InvalidArgument(f"{prefix}: the timeout is out of range: use a duration of up to 576h (24 days)")
    if route.max_body < 0:
        raise InvalidArgument(f"{prefix}: the request body limit is negative: omit it to allow any size")
    if route.max_body > _MAX_BODY_LIMIT:
        raise InvalidArgument(f"{prefix}: the request body limit is too large: omit it to allow any size")
    _check_strings(route, prefix)
    _check_cors(route, prefix)


def _check_cors(route: WebRoute, prefix: str) -> None:
    for origin in route.cors_origins:
        if origin != "*" and not ORIGIN.fullmatch(origin):
            raise InvalidArgument(
                f"{prefix}: invalid origin {origin!r} in cors_origins: use * or SCHEME://HOST[:PORT], without a path or wildcard"
            )
    if route.cors_credentials and "*" in route.cors_origins:
        raise InvalidArgument(f"{prefix}: cors_credentials cannot be combined with the origin *: list the origins")
    for name in (*route.cors_methods, *route.cors_headers, *route.cors_expose_headers):
        if not _HEADER.fullmatch(name):
            raise InvalidArgument(f"{prefix}: {name!r} in the CORS options is not a valid method or header name")
    if route.cors_max_age < 0:
        raise InvalidArgument(f"{prefix}: cors_max_age must not be negative")


def _check_network(text: str) -> None:
    """Raise ValueError for an invalid network, or one with a zone ID or an inverted mask, which HAProxy does not support."""
    network, mask = ip_network(text), text.partition("/")[2]
    if "%" in text or ("." in mask and mask != str(network.netmask)):
        raise ValueError(f"{text!r} is not a network in CIDR notation, such as 10.0.0.0/8")


def _is_http_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname) and url.isprintable() and " " not in url


def _check_ip_host(name: str, route: WebRoute) -> None:
    """If the name ends in a number, raise ValueError unless it is a valid IP address and the route has TLS off.

    Browsers treat such names as IP addresses and send no SNI for them.
    """
    if name.rpartition(".")[2].isdigit():
        ip_address(name)
        if route.tls != TLS_OFF:
            raise ValueError(
                f"HTTPS requires a hostname, but {name} is an IP address: use http://{name}, or a hostname that resolves to it"
            )


def _check_strings(route: WebRoute, prefix: str) -> None:
    for headers in (route.headers, route.request_headers):
        for name, value in headers.items():
            if not _HEADER.fullmatch(name) or not value.isprintable():
                raise InvalidArgument(
                    f"{prefix}: invalid header {name!r}: expected a valid header name and a single-line value"
                )
    if route.user_header and not _HEADER.fullmatch(route.user_header):
        raise InvalidArgument(f"{prefix}: basic_auth_header {route.user_header!r} is not a valid header name")
    for url in filter(None, (route.redirect, route.login)):
        if not _is_http_url(url):
            hint = f": use https://{url}" if "/" not in url else ""
            raise InvalidArgument(f"{prefix}: {url!r} is not a valid HTTP or HTTPS URL{hint}")
    if any(":" not in user or not user.isprintable() for user in route.users):
        raise InvalidArgument(
            f"{prefix}: basic_auth_users must be NAME:HASH entries, as generated by `htpasswd -nB NAME`"
        )
    for status in route.errors:
        if status not in _ERROR_PAGE_STATUSES:
            raise InvalidArgument(
                f"{prefix}: status {status!r} cannot have a custom error page: use {', '.join(_ERROR_PAGE_STATUSES)}"
            )
    if any(not line.isprintable() for line in route.haproxy_config):
        raise InvalidArgument(f"{prefix}: haproxy_config lines must not contain control characters")
