"""What middlewares make of an address.

Where one decides who may come in, or what the tasks get, nothing of it may be left out: the address would be open to others, or broken.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import ip_network

from msgspec.structs import replace

from common.expressions import compiled
from common.model.web import HTTPS, PLAIN, WebAddress
from common.notation.units import parse_duration
from common.traefik.fields import Fields

REDIRECT = "redirectscheme"
HARMLESS = ("retry", "circuitbreaker", "inflightreq", "contenttype", "errors")  # an address is as safe without them
# Middlewares that never decide who has access.
UNRESTRICTIVE = (REDIRECT, "addprefix", "buffering", "compress", "headers", "ratelimit", "stripprefix")
_SECOND = 1_000_000_000  # nanoseconds
_WINDOWS = {"s": 1, "m": 60, "h": 3600}
_SWITCHES = {  # settings of `headers`, with what they set
    "framedeny": ("X-Frame-Options", "DENY"),
    "contenttypenosniff": ("X-Content-Type-Options", "nosniff"),
    "browserxssfilter": ("X-XSS-Protection", "1; mode=block"),
}
_VALUES = {
    "customframeoptionsvalue": "X-Frame-Options",
    "custombrowserxssvalue": "X-XSS-Protection",
    "contentsecuritypolicy": "Content-Security-Policy",
    "contentsecuritypolicyreportonly": "Content-Security-Policy-Report-Only",
    "referrerpolicy": "Referrer-Policy",
    "permissionspolicy": "Permissions-Policy",
    "featurepolicy": "Feature-Policy",
}
# Requests are led to HTTPS anyway, where the header of HSTS is sent.
_ANYWAY = ("sslredirect", "ssltemporaryredirect", "sslforcehost", "sslhost", "sslproxyheaders", "forcestsheader")


def change(kind: str, fields: Fields, address: WebAddress) -> WebAddress:
    """Raises ValueError for one that cannot be said by an address."""
    if kind not in _KINDS:
        raise ValueError("x-shoal.web has `login` for that" if kind == "forwardauth" else "it is not understood")
    return _KINDS[kind](fields, address)


def _to_https(fields: Fields, address: WebAddress) -> WebAddress:
    fields.text("permanent"), fields.text("port")
    if fields.text("scheme").lower() != "https":
        raise ValueError("only redirects to https are understood")
    return replace(address, tls=HTTPS)


def _to_host(fields: Fields, address: WebAddress) -> WebAddress:
    """One that leads to the same path of another host, as from www.example.com to example.com. Others are of single paths: the address
    works without. Raises InvalidArgument for what is no expression."""
    fields.text("permanent")
    scheme, path = "http" if address.tls == PLAIN else "https", f"{address.path}/a?b=c"
    url = f"{scheme}://{address.host}{path}"
    found = compiled(fields.text("regex")).search(url)
    if found is None:
        return address
    groups = {str(number): text for number, text in enumerate((found[0], *found.groups()))} | found.groupdict()
    new = re.sub(
        r"\$(?:\{(\w+)\}|(\w+))", lambda name: groups.get(name[1] or name[2]) or "", fields.text("replacement")
    )
    to = url[: found.start()] + new + url[found.end() :]
    if to.endswith(path) and to != url:
        return replace(address, redirect=to.removesuffix(path))
    fields.missed("replacement")
    return address


def _strip(fields: Fields, address: WebAddress) -> WebAddress:
    fields.text("forceslash")
    prefixes = [prefix.rstrip("/") for prefix in fields.words("prefixes")]
    if not address.path or address.path not in prefixes:
        raise ValueError(f"{', '.join(prefixes)} is not the path of {address.at}")
    return replace(address, strip=True)


def _users(fields: Fields, address: WebAddress) -> WebAddress:
    fields.text("realm")
    if fields.text("usersfile") or not (users := fields.words("users")):
        raise ValueError("its users have to be in basicauth.users")
    return replace(address, users=[*address.users, *users])


def _headers(fields: Fields, address: WebAddress) -> WebAddress:
    for name in _ANYWAY:
        fields.text(name), fields.below(name)
    answers = {header: value for name, (header, value) in _SWITCHES.items() if fields.on(name)}
    answers |= {header: value for name, header in _VALUES.items() if (value := fields.text(name))}
    subdomains, preload = fields.on("stsincludesubdomains"), fields.on("stspreload")
    if seconds := fields.number("stsseconds"):
        more = f"{'; includeSubDomains' if subdomains else ''}{'; preload' if preload else ''}"
        answers["Strict-Transport-Security"] = f"max-age={seconds}{more}"
    return replace(
        address,
        headers=address.headers | answers | fields.below("customresponseheaders"),
        request_headers=address.request_headers | fields.below("customrequestheaders"),
    )


def _compress(fields: Fields, address: WebAddress) -> WebAddress:
    return replace(address, compress=True)


def _allow(fields: Fields, address: WebAddress) -> WebAddress:
    networks = fields.words("sourcerange")
    if address.allow or not networks:
        raise ValueError("one list of networks is needed")
    return replace(address, allow=[str(ip_network(network, strict=False)) for network in networks])


def _rate(fields: Fields, address: WebAddress) -> WebAddress:
    """`average` in each period and `burst` beside them: what Traefik lets through is let through here."""
    average, burst, period = fields.number("average"), fields.number("burst", 1), fields.text("period") or "1s"
    seconds = parse_duration(f"{period}s" if period.isdecimal() else period) / _SECOND
    if not average or not seconds:
        return address
    unit = next((unit for unit, length in _WINDOWS.items() if length >= seconds), "h")
    return replace(address, rate=f"{int(average * _WINDOWS[unit] / seconds) + burst}/{unit}")


def _body(fields: Fields, address: WebAddress) -> WebAddress:
    return replace(address, max_body=fields.number("maxrequestbodybytes"))


_KINDS: dict[str, Callable[[Fields, WebAddress], WebAddress]] = {
    REDIRECT: _to_https,
    "redirectregex": _to_host,
    "stripprefix": _strip,
    "basicauth": _users,
    "headers": _headers,
    "compress": _compress,
    "ipallowlist": _allow,
    "ipwhitelist": _allow,
    "ratelimit": _rate,
    "buffering": _body,
}
