"""Disables the routes that a node cannot serve safely.

A node of an earlier release drops the route settings that it does not know. If one of them controls access, managers send that node
a disabled route instead.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import ServiceSpec
from common.model.web import TLS_OFF, TLS_PASSTHROUGH, WebRoute
from common.web.service_routes import explicit_web_routes


def disable_route(route: WebRoute) -> WebRoute:
    """Return a route that matches the same requests and rejects all of them."""
    return WebRoute(
        host=route.host,
        path=route.path,
        exact=route.exact,
        string_prefix=route.string_prefix,
        redirect_from=route.redirect_from,
        tls=TLS_OFF if route.tls == TLS_PASSTHROUGH else route.tls,
        maintenance=True,
    )


def has_gated_access_control(route: WebRoute) -> bool:
    """Return whether a node without the feature ROUTE_OPTIONS would serve the route unprotected."""
    return bool(route.deny or route.client_ca or route.user_header)


def uses_gated_route_options(spec: ServiceSpec) -> bool:
    """Return whether a manager without the feature ROUTE_OPTIONS would drop a route setting. It keeps Traefik labels intact."""
    return any(
        has_gated_access_control(route)
        or route.cors_origins
        or route.hsts
        or route.redirect_permanent
        or route.string_prefix
        for route in explicit_web_routes(replace(spec, traefik=False))
    )
