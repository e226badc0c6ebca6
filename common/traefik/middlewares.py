"""Applies Traefik middlewares to a route.

A middleware that controls access or changes requests must be translated completely, or the route would be exposed or broken.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import ip_network

from msgspec.structs import replace

from common.model.web import TLS_HTTPS, TLS_OFF, WebRoute
from common.notation.units import parse_duration
from common.text.regexes import compile_regex
from common.traefik.fields import TraefikLabelFields

REDIRECT = "redirectscheme"
# safe to omit
IGNORED_MIDDLEWARES = (
    "retry",
    "circuitbreaker",
    "inflightreq",
    "contenttype",
    "errors",
)
# Middlewares that never restrict access.
UNRESTRICTIVE = (REDIRECT, "addprefix", "buffering", "compress", "headers", "ratelimit", "stripprefix")
_SECOND = 1_000_000_000  # nanoseconds
_WINDOWS = {"s": 1, "m": 60, "h": 3600}
_BOOLEAN_HEADERS = {  # boolean options of `headers`, and the header each sets
    "framedeny": ("X-Frame-Options", "DENY"),
    "contenttypenosniff": ("X-Content-Type-Options", "nosniff"),
    "browserxssfilter": ("X-XSS-Protection", "1; mode=block"),
}
_STRING_HEADERS = {
    "customframeoptionsvalue": "X-Frame-Options",
    "custombrowserxssvalue": "X-XSS-Protection",
    "contentsecuritypolicy": "Content-Security-Policy",
    "contentsecuritypolicyreportonly": "Content-Security-Policy-Report-Only",
    "referrerpolicy": "Referrer-Policy",
    "permissionspolicy": "Permissions-Policy",
    "featurepolicy": "Feature-Policy",
}
# These are redundant: requests are already redirected to HTTPS, where the HSTS header is sent.
_REDUNDANT_OPTIONS = (
    "sslredirect",
    "ssltemporaryredirect",
    "sslforcehost",
    "sslhost",
    "sslproxyheaders",
    "forcestsheader",
)


def apply_traefik_middleware(kind: str, fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    """Return the route with a middleware applied. Raises ValueError if a route cannot express it."""
    if kind not in _HANDLERS:
        raise ValueError(
            "not supported: use `forward_auth` in x-shoal.web instead" if kind == "forwardauth" else "not supported"
        )
    return _HANDLERS[kind](fields, route)


def _redirect_scheme(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("permanent"), fields.get_str("port")
    if fields.get_str("scheme").lower() != "https":
        raise ValueError("only redirects to https are supported")
    return replace(route, tls=TLS_HTTPS)


def _redirect_regex(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    """Apply a redirect to the same path on another host, such as from www.example.com to example.com.

    Other redirects affect only single paths, so the route works without them. Raises InvalidArgument for an invalid regex.
    """
    fields.get_str("permanent")
    scheme, path = "http" if route.tls == TLS_OFF else "https", f"{route.path}/a?b=c"
    url = f"{scheme}://{route.host}{path}"
    match = compile_regex(fields.get_str("regex")).search(url)
    if match is None:
        return route
    groups = {str(number): text for number, text in enumerate((match[0], *match.groups()))} | match.groupdict()
    replacement = re.sub(
        r"\$(?:\{(\w+)\}|(\w+))", lambda name: groups.get(name[1] or name[2]) or "", fields.get_str("replacement")
    )
    target = url[: match.start()] + replacement + url[match.end() :]
    if target.endswith(path) and target != url:
        base = target.removesuffix(path)
        return replace(
            route, redirect=f"{base}{route.path}" if base.count("/") > 2 else base
        )  # a path replaces the route's
    fields.mark_unsupported("replacement")
    return route


def _strip_prefix(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("forceslash")
    prefixes = [prefix.rstrip("/") for prefix in fields.get_list("prefixes")]
    if not route.path or route.path not in prefixes:
        raise ValueError(f"prefixes {', '.join(prefixes)} do not match the path of {route.host_path}")
    return replace(route, strip=True)


def _basic_auth(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("realm")
    if fields.get_str("usersfile") or not (users := fields.get_list("users")):
        raise ValueError("users must be listed in basicauth.users")
    return replace(route, users=[*route.users, *users])


def _headers(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    for name in _REDUNDANT_OPTIONS:
        fields.get_str(name), fields.get_nested(name)
    added = {header: value for name, (header, value) in _BOOLEAN_HEADERS.items() if fields.is_enabled(name)}
    added |= {header: value for name, header in _STRING_HEADERS.items() if (value := fields.get_str(name))}
    subdomains, preload = fields.is_enabled("stsincludesubdomains"), fields.is_enabled("stspreload")
    if seconds := fields.get_int("stsseconds"):
        directives = f"{'; includeSubDomains' if subdomains else ''}{'; preload' if preload else ''}"
        added["Strict-Transport-Security"] = f"max-age={seconds}{directives}"
    return replace(
        route,
        headers=route.headers | added | fields.get_nested("customresponseheaders"),
        request_headers=route.request_headers | fields.get_nested("customrequestheaders"),
    )


def _compress(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    return replace(route, compress=True)


def _ip_allowlist(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    networks = fields.get_list("sourcerange")
    if route.allow or not networks:
        raise ValueError("exactly one non-empty sourcerange is required per router")
    return replace(route, allow=[str(ip_network(network, strict=False)) for network in networks])


def _rate_limit(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    """Convert `average` per period plus `burst` to a rate that admits everything Traefik would."""
    average, burst, period = fields.get_int("average"), fields.get_int("burst", 1), fields.get_str("period") or "1s"
    seconds = parse_duration(f"{period}s" if period.isdecimal() else period) / _SECOND
    if not average or not seconds:
        return route
    unit = next((unit for unit, length in _WINDOWS.items() if length >= seconds), "h")
    return replace(route, rate=f"{int(average * _WINDOWS[unit] / seconds) + burst}/{unit}")


def _buffering(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    return replace(route, max_body=fields.get_int("maxrequestbodybytes"))


_HANDLERS: dict[str, Callable[[TraefikLabelFields, WebRoute], WebRoute]] = {
    REDIRECT: _redirect_scheme,
    "redirectregex": _redirect_regex,
    "stripprefix": _strip_prefix,
    "basicauth": _basic_auth,
    "headers": _headers,
    "compress": _compress,
    "ipallowlist": _ip_allowlist,
    "ipwhitelist": _ip_allowlist,
    "ratelimit": _rate_limit,
    "buffering": _buffering,
}
