"""Validates a service's web routes and checks them for conflicts with other services."""

from __future__ import annotations

from collections.abc import Container

from common.errors import InvalidArgument
from common.model import Service, ServiceSpec
from common.specs.route_checks import check_route
from common.web.service_routes import explicit_routes, is_private_hostname, label_routes
from manager.state.lookup import redact_if_hidden
from manager.store.base import View

PROXY_PORTS = ("80/tcp", "443/tcp")


def check_routes(spec: ServiceSpec) -> None:
    """Validate the routes in isolation. Raises InvalidArgument."""
    try:
        routes = (*spec.web, *label_routes(spec))
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if routes and spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr":
        raise InvalidArgument(
            f"route {routes[0].host_path} requires endpoint mode vip: the proxy cannot reach a dnsrr service"
        )
    for route in routes:
        check_route(route)
    names = [route.host_path for route in routes]
    if duplicate := next((name for name in names if names.count(name) > 1), ""):
        raise InvalidArgument(f"route {duplicate} is specified more than once")


def check_routes_available(view: View, spec: ServiceSpec, service_id: str = "") -> None:
    """Raise InvalidArgument if another service has the same route, unless both set a weight. `service_id` is the one being updated."""
    for route in explicit_routes(spec):
        for other in view.find(Service, "web", route.host_path):
            if other.id != service_id and not (route.weight and _route_weight(other, route.host_path)):
                owner = redact_if_hidden(view, other, f"service '{other.spec.name}' ({other.id})")
                raise InvalidArgument(
                    f"route {route.host_path} is already in use by {owner}: choose another route, or set a weight on both to share it",
                    ("service", other.id),
                )


def _route_weight(service: Service, host_path: str) -> int:
    return next((route.weight for route in explicit_routes(service.spec) if route.host_path == host_path), 0)


def check_proxy_port_conflict(view: View, ports: Container[str]) -> None:
    """Raise InvalidArgument if `ports` (such as "80/tcp") includes a proxy port while a service has a non-local route.

    Such routes need ports 80 and 443 on every node.
    """
    if port := next((port for port in PROXY_PORTS if port in ports), ""):
        for service in view.all(Service):
            if route := next(
                (route for route in explicit_routes(service.spec) if not is_private_hostname(route.host)), None
            ):
                owner = redact_if_hidden(view, service, f"service '{service.spec.name}' ({route.host_path})")
                raise InvalidArgument(
                    f"port '{port}' is already in use by the proxy for {owner}: expose this service with --web instead",
                    ("service", service.id),
                )
