"""Applies `Service.maintenance` to routes. Nodes receive only the closed routes, so any release of the proxy enforces it."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Service, WebRoute
from common.model.web import TLS_PASSTHROUGH
from common.web.service_routes import closed_traefik_paths, explicit_web_routes

_ALL_CLIENTS = ("0.0.0.0/0", "::/0")


def apply_maintenance(service: Service, route: WebRoute) -> WebRoute:
    """Return the route as the proxies must serve it."""
    if not service.maintenance:
        return route

    # On a shared address, a closed route without a weight takes precedence over the other services.
    closed = replace(route, maintenance=True, weight=0)
    if route.tls == TLS_PASSTHROUGH:
        return replace(closed, deny=[*_ALL_CLIENTS])  # the proxy cannot send a page
    return closed


def list_maintenance_routes(service: Service) -> list[str]:
    """Return the addresses whose routes have the option `maintenance`, which is independent of the service's state."""
    closed = {route.host_path for route in explicit_web_routes(service.spec) if route.maintenance}
    if not closed:
        return []
    return sorted(closed - closed_traefik_paths(service.spec))
