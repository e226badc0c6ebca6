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
        given = (*spec.web, *label_routes(spec))
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if given and spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr":
        raise InvalidArgument(
            f"web address {given[0].host_path} needs the endpoint mode vip: with dnsrr no node leads to the service"
        )
    for address in given:
        check_route(address)
    names = [address.host_path for address in given]
    if twice := next((name for name in names if names.count(name) > 1), ""):
        raise InvalidArgument(f"web address {twice} is named twice")


def check_routes_available(view: View, spec: ServiceSpec, service_id: str = "") -> None:
    """Raise InvalidArgument if another service has the same route, unless both set a weight. `service_id` is the one being updated."""
    for address in explicit_routes(spec):
        for other in view.find(Service, "web", address.host_path):
            if other.id != service_id and not (address.weight and _route_weight(other, address.host_path)):
                whose = redact_if_hidden(view, other, f"service '{other.spec.name}' ({other.id})")
                raise InvalidArgument(
                    f"web address {address.host_path} is already in use by {whose}: choose another one, or give both a weight to share it",
                    ("service", other.id),
                )


def _route_weight(service: Service, at: str) -> int:
    return next((address.weight for address in explicit_routes(service.spec) if address.host_path == at), 0)


def check_proxy_port_conflict(view: View, wanted: Container[str]) -> None:
    """Raise InvalidArgument if `wanted` (such as "80/tcp") includes a proxy port while a service has a non-local route.

    Such routes need ports 80 and 443 on every node.
    """
    if port := next((port for port in PROXY_PORTS if port in wanted), ""):
        for service in view.all(Service):
            if address := next(
                (address for address in explicit_routes(service.spec) if not is_private_hostname(address.host)), None
            ):
                whose = redact_if_hidden(view, service, f"service '{service.spec.name}', for {address.host_path}")
                raise InvalidArgument(
                    f"port '{port}' is already in use by the web addresses of {whose}: give this service a web address, too, by --web",
                    ("service", service.id),
                )
