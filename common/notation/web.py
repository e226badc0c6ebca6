"""Parses routes: [http://]HOST[:PORT][/PATH], where PORT is the task port, or the long syntax address=HOST/PATH,port=8000,strip.

Compose files, flags and labels share the settings in `ROUTE_SETTINGS`, each with its own syntax.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from encodings.idna import nameprep
from typing import Any

from common.notation.fields import parse_bool_field, parse_csv_options, parse_int_field
from common.notation.renamed import ROUTE_FIELDS, ROUTE_KEYS
from common.notation.units import parse_bytes, parse_duration

TEXT, BOOLEAN, NUMBER, SIZE, DURATION, STRING_LIST, PAIRS, LINES = (
    "text",
    "switch",
    "number",
    "size",
    "time",
    "words",
    "pairs",
    "lines",
)
ROUTE_SETTINGS = {  # name → (API field of WebRoute, value type)
    "port": ("Port", NUMBER),
    "tls": ("TLS", TEXT),
    "protocol": ("Protocol", TEXT),
    "certificate": ("Certificate", TEXT),
    "exact": ("Exact", BOOLEAN),
    "string_prefix": ("StringPrefix", BOOLEAN),
    "strip": ("Strip", BOOLEAN),
    "weight": ("Weight", NUMBER),
    "redirect": ("Redirect", TEXT),
    "redirect_permanent": ("RedirectPermanent", BOOLEAN),
    "redirect_from": ("Also", STRING_LIST),
    "hostnames_from": ("HostnamesFrom", TEXT),
    "headers": ("Headers", PAIRS),
    "request_headers": ("RequestHeaders", PAIRS),
    "hsts": ("HSTS", BOOLEAN),
    "cors_origins": ("CorsOrigins", STRING_LIST),
    "cors_methods": ("CorsMethods", STRING_LIST),
    "cors_headers": ("CorsHeaders", STRING_LIST),
    "cors_expose_headers": ("CorsExposeHeaders", STRING_LIST),
    "cors_credentials": ("CorsCredentials", BOOLEAN),
    "cors_max_age": ("CorsMaxAge", DURATION),
    "basic_auth_secret": ("Accounts", TEXT),
    "basic_auth_users": ("Users", STRING_LIST),
    "basic_auth_header": ("UserHeader", TEXT),
    "forward_auth": ("Login", TEXT),
    "allow": ("Allow", STRING_LIST),
    "deny": ("Deny", STRING_LIST),
    "client_ca": ("ClientCA", TEXT),
    "rate": ("Rate", TEXT),
    "max_body": ("MaxBody", SIZE),
    "timeout": ("Timeout", DURATION),
    "compress": ("Compress", BOOLEAN),
    "sticky": ("Sticky", BOOLEAN),
    "error_pages": ("Errors", PAIRS),
    "maintenance": ("Maintenance", BOOLEAN),
    "proxy_protocol": ("ProxyProtocol", TEXT),
    "haproxy_config": ("Raw", LINES),
}
# Labels cannot define these settings, because permission checks cover only the spec's fields.
_SPEC_ONLY_SETTINGS = (
    "certificate",
    "client_ca",
    "basic_auth_secret",
    "error_pages",
    "haproxy_config",
    "hostnames_from",
)
WEB_LABEL = "shoal.web"  # comma-separated routes; options are shoal.web.port, shoal.web.headers.NAME, …
_SCHEMES = {"http://": "off", "https://": ""}


def parse_web_route(text: str) -> dict[str, Any]:
    """Parse the short syntax to the API form of a WebRoute. Raises ValueError."""
    address = text.strip()
    scheme = next((prefix for prefix in _SCHEMES if address.lower().startswith(prefix)), "")
    host_port, slash, path = address[len(scheme) :].partition("/")
    host, colon, port = host_port.partition(":")
    if character := next((each for each in address if each in " ,?#@"), ""):
        name = "a space" if character == " " else repr(character)
        raise ValueError(f"invalid web route {text!r}: expected HOST[:PORT][/PATH], which cannot contain {name}")
    if not host or (colon and not port.isdecimal()) or "//" in path:
        raise ValueError(
            f"invalid web route {text!r}: expected HOST[:PORT][/PATH], such as shop.example.com:8000/api, where PORT is the container port"
        )
    route: dict[str, Any] = {"Host": _to_ascii_hostname(host, text)}
    if slash and path.strip("/"):
        route["Path"] = f"/{path.rstrip('/')}"
    if port:
        route["Port"] = int(port)
    if scheme and _SCHEMES[scheme]:
        route["TLS"] = _SCHEMES[scheme]
    return route


def normalize_hostname(name: str) -> str:
    """Return the lowercase ASCII form of a hostname, or "" if `name` is not a bare hostname."""
    try:
        return _to_ascii_hostname(name.strip(), name)
    except ValueError:
        return ""


def parse_web_flag(text: str) -> dict[str, Any]:
    """Parse --web: the short syntax, or address=…,port=…,headers=NAME:VALUE. Raises ValueError."""
    if "=" not in text.partition("/")[0]:
        return parse_web_route(text)
    allowed = ("address", *(name.replace("_", "-") for name in ROUTE_SETTINGS))
    fields = parse_csv_options(text, allowed, ROUTE_FIELDS)
    address = next((value for name, value in fields if name == "address"), None)
    if not address:
        raise ValueError(f"invalid web route {text!r}: address is required")
    route = parse_web_route(address)
    for name, value in fields:
        if name != "address":
            _add_setting(route, name.replace("-", "_"), value)
    return route


def parse_route_labels(labels: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the routes that a service's labels define. Raises ValueError."""
    addresses = labels.get(WEB_LABEL, "")
    routes = [parse_web_route(address) for address in addresses.split(",") if address.strip()]
    for label, value in labels.items() if routes else ():
        if label.startswith(f"{WEB_LABEL}."):
            name, _, key = label.removeprefix(f"{WEB_LABEL}.").replace("-", "_").partition(".")
            name = ROUTE_KEYS.current_name(name)
            if name not in ROUTE_SETTINGS:
                raise ValueError(
                    f"unknown label {label}: supported labels are {', '.join(f'{WEB_LABEL}.{setting}' for setting in ROUTE_SETTINGS)}"
                )
            if name in _SPEC_ONLY_SETTINGS:
                raise ValueError(
                    f"{name} cannot be set with label {label}: use --web address=…,{name.replace('_', '-')}=… or a compose file"
                )
            for address in routes:
                _add_setting(address, name, f"{label.rpartition('.')[2]}:{value}" if key else value)
    return routes


def _add_setting(route: dict[str, Any], name: str, value: str | None) -> None:
    """Add one setting to a route. Lists accumulate across calls, and pairs are written NAME:VALUE."""
    field, kind = ROUTE_SETTINGS[name]
    if kind == BOOLEAN:
        route[field] = parse_bool_field(name, value)
        return
    if not value:
        raise ValueError(f"invalid web route: {name} requires a value")
    if kind == STRING_LIST:
        route.setdefault(field, []).extend(value.replace(",", " ").split())
    elif kind == LINES:
        route.setdefault(field, []).append(value)
    elif kind == PAIRS:
        key, colon, rest = value.partition(":")
        if not colon:
            raise ValueError(f"invalid value {value!r} for {name}: expected NAME:VALUE")
        route.setdefault(field, {})[key.strip()] = rest.strip()
    else:
        route[field] = _parse_scalar(kind, name, value)


def _parse_scalar(kind: str, name: str, value: str) -> int | str:
    if kind == NUMBER:
        return parse_int_field(name, value)
    if kind == SIZE:
        return parse_bytes(value)
    return parse_duration(value) if kind == DURATION else value


def _to_ascii_hostname(host: str, text: str) -> str:
    """Convert a hostname to the lowercase ASCII (IDNA) form used in DNS and in requests."""
    wildcard, name = ("*.", host[2:]) if host.startswith("*.") else ("", host)
    name = name.rstrip(".")
    if name.isascii():
        name = name.lower()
    else:
        try:
            name = _encode_idn(name)
        except UnicodeError:
            raise ValueError(f"invalid web route {text!r}: {host!r} is not a valid hostname") from None
    parts = name.split(".")
    if len(name) > 253 or not all(0 < len(part) < 64 and _is_dns_label(part) for part in parts):
        raise ValueError(f"invalid web route {text!r}: {host!r} is not a valid hostname")
    return f"{wildcard}{name}"


def _encode_idn(name: str) -> str:
    """Encode an internationalized name as browsers do (UTS 46, nontransitional). Raises UnicodeError.

    Python's codec implements IDNA 2003, which rewrites ß, ς and the zero-width joiners and so yields a different domain. The
    `idna` package rejects emoji, which stored routes can have.
    """
    labels = []
    for label in re.split("[.\u3002\uff0e\uff61]", name.replace("ẞ", "ß")):
        parts = re.split("([ßς\u200c\u200d])", label)  # the odd items are the characters to keep
        mapped = "".join(part if index % 2 else nameprep(part) for index, part in enumerate(parts))
        labels.append(mapped if mapped.isascii() else f"xn--{mapped.encode('punycode').decode()}")
    return ".".join(labels)


def _is_dns_label(part: str) -> bool:
    return part.replace("-", "").isalnum() and part[0] != "-" and part[-1] != "-"
