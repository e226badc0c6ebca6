"""Applies Traefik middlewares to a route.

A middleware that controls access or changes requests must be translated completely, or the route would be exposed or broken.
"""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_network

from msgspec.structs import replace

from common.model.web import TLS_HTTPS, WebRoute
from common.notation.units import parse_duration
from common.specs.route_checks import ORIGIN
from common.traefik.fields import TraefikLabelFields
from common.traefik.redirects import apply_redirect_regex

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
# What browsers allow if a preflight response lists nothing. An empty list in a route would allow everything.
_SAFELISTED_METHODS, _SAFELISTED_HEADERS = ("GET", "HEAD", "POST"), ("Accept",)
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


def apply_traefik_middleware(kind: str, fields: TraefikLabelFields, route: WebRoute) -> list[WebRoute]:
    """Return the route with a middleware applied, followed by any routes that it adds. Raises ValueError if it is not supported."""
    if kind not in _HANDLERS:
        raise ValueError(
            "not supported: use `forward_auth` in x-shoal.web instead" if kind == "forwardauth" else "not supported"
        )
    result = _HANDLERS[kind](fields, route)
    return result if isinstance(result, list) else [result]


def _redirect_scheme(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("permanent"), fields.get_str("port")
    if fields.get_str("scheme").lower() != "https":
        raise ValueError("only redirects to https are supported")
    return replace(route, tls=TLS_HTTPS)


def _strip_prefix(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("forceslash")
    prefixes = [prefix.rstrip("/") for prefix in fields.get_list("prefixes")]
    stripped = next(filter(route.path.startswith, prefixes), "")  # Traefik strips the first prefix that matches
    if not stripped or stripped != route.path:
        raise ValueError(f"prefixes {', '.join(prefixes)} do not match the path of {route.host_path}")
    return replace(route, strip=True)


def _basic_auth(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    fields.get_str("realm")
    if fields.get_str("usersfile") or not (users := fields.get_list("users")):
        raise ValueError("users must be listed in basicauth.users")
    if route.users not in ([], users):
        raise ValueError("only one list of users is supported per router")
    removed = {"Authorization": ""} if fields.is_enabled("removeheader") else {}
    return replace(
        route, users=users, user_header=fields.get_str("headerfield"), request_headers=route.request_headers | removed
    )


def _headers(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    if fields.get_list("allowedhosts") and route.host not in map(str.lower, fields.get_list("allowedhosts")):
        raise ValueError(f"allowedHosts does not list {route.host}")
    for name in _REDUNDANT_OPTIONS:
        fields.get_str(name), fields.get_nested(name)
    added = {header: value for name, (header, value) in _BOOLEAN_HEADERS.items() if fields.is_enabled(name)}
    added |= {header: value for name, header in _STRING_HEADERS.items() if (value := fields.get_str(name))}
    subdomains, preload = fields.is_enabled("stsincludesubdomains"), fields.is_enabled("stspreload")
    if seconds := fields.get_int("stsseconds"):
        directives = f"{'; includeSubDomains' if subdomains else ''}{'; preload' if preload else ''}"
        added["Strict-Transport-Security"] = f"max-age={seconds}{directives}"
    return replace(
        _with_cors(fields, route),
        headers=route.headers | added | fields.get_nested("customresponseheaders"),
        request_headers=route.request_headers | fields.get_nested("customrequestheaders"),
    )


def _with_cors(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    """Apply the CORS options of `headers`. Values that no browser would accept are reported and omitted."""
    listed = fields.get_list("accesscontrolalloworiginlist")
    origins = [origin for origin in listed if origin == "*" or ORIGIN.fullmatch(origin)]
    if origins != listed:
        fields.mark_unsupported("accesscontrolalloworiginlist")
    if not origins:
        return route
    fields.get_str("addvaryheader")
    return replace(
        route,
        cors_origins=origins,
        cors_methods=fields.get_list("accesscontrolallowmethods") or [*_SAFELISTED_METHODS],
        cors_headers=fields.get_list("accesscontrolallowheaders") or [*_SAFELISTED_HEADERS],
        cors_expose_headers=fields.get_list("accesscontrolexposeheaders"),
        cors_credentials="*" not in origins and fields.is_enabled("accesscontrolallowcredentials"),
        cors_max_age=max(0, fields.get_int("accesscontrolmaxage")) * _SECOND,
    )


def _compress(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    return replace(route, compress=True)


def _ip_allowlist(fields: TraefikLabelFields, route: WebRoute) -> WebRoute:
    networks = fields.get_list("sourcerange")
    if fields.get_nested("ipstrategy"):
        raise ValueError(
            "ipStrategy is not supported: remove it, and list front proxies with `shoal web update --trusted`"
        )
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


_HANDLERS: dict[str, Callable[[TraefikLabelFields, WebRoute], WebRoute | list[WebRoute]]] = {
    REDIRECT: _redirect_scheme,
    "redirectregex": apply_redirect_regex,
    "stripprefix": _strip_prefix,
    "basicauth": _basic_auth,
    "headers": _headers,
    "compress": _compress,
    "ipallowlist": _ip_allowlist,
    "ipwhitelist": _ip_allowlist,
    "ratelimit": _rate_limit,
    "buffering": _buffering,
}
