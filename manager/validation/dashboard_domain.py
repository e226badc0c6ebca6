"""Validates the dashboard's domain, and keeps services away from its hostname and from the ports of the proxy and the API."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_network
from itertools import chain
from typing import NamedTuple

from common.errors import Conflict, Forbidden, InvalidArgument
from common.model import Cluster, Service, ServiceSpec, Task
from common.notation.web import normalize_hostname
from common.protocol.node_access import DEFAULT_API_PORT, parse_api_port
from common.specs.ports import claimed_ports
from common.web.service_routes import explicit_web_routes, is_private_hostname, route_hostnames
from manager.state.services.dependencies import is_update_in_progress
from manager.state.services.stable_version import is_unproven
from manager.state.web.dashboard_domain import list_dashboard_hostnames, list_protected_ports, list_proxy_ports
from manager.store.base import Change, PutObject, StoreView
from manager.store.indices import port_key


class ServiceConflict(NamedTuple):
    service: Service
    text: str
    remedy: str


def parse_dashboard_hostname(text: str) -> str:
    """Return the hostname in lowercase ASCII. Raises InvalidArgument if no public CA could certify it."""
    hostname = normalize_hostname(text)
    if not hostname or hostname.startswith("*"):
        raise InvalidArgument(
            f"invalid hostname {text!r}: use a name such as shoal.example.com, without a scheme, port, path or wildcard",
            field="Hostname",
        )
    parent, _, top_level = hostname.rpartition(".")
    if not parent or top_level.isdecimal() or is_private_hostname(hostname):
        raise InvalidArgument(
            f"{hostname} cannot get a public certificate: use a name in a domain that you own, such as shoal.example.com",
            field="Hostname",
        )
    return hostname


def parse_allow_list(networks: Sequence[str]) -> list[str]:
    """Return the networks in CIDR notation, without duplicates. Raises InvalidArgument."""
    return list(dict.fromkeys(map(_parse_network, networks)))


def _parse_network(text: str) -> str:
    if "%" not in text:  # an IPv6 scope can hold any text
        with suppress(ValueError):
            return str(ip_network(text.strip()))
    raise InvalidArgument(
        f"invalid network {text!r}: use an address, or a network without host bits such as 203.0.113.0/24",
        field="Allow",
    )


def check_domain_available(view: StoreView, hostname: str) -> None:
    """Raise Conflict if a service could receive the requests for this hostname."""
    for conflict in chain(
        find_service_conflicts(view, hostname), _find_task_conflicts(view), _find_rollback_conflicts(view)
    ):
        raise Conflict(
            f"cannot serve the dashboard at {hostname}, because {conflict.text}: {conflict.remedy}",
            ("service", conflict.service.id),
        )


def find_service_conflicts(view: StoreView, hostname: str) -> Iterator[ServiceConflict]:
    """Yield the services that have the hostname or a proxy port. A wildcard is no conflict, because the exact name wins."""
    for service in (*view.find(Service, "host", hostname), *view.find(Service, "redirect", hostname)):
        text = f"service {service.spec.name} has a route for that hostname"
        yield ServiceConflict(service, text, "remove the route, or give the dashboard another hostname")

    for port in list_proxy_ports(view):
        for service in view.find(Service, "port", f"{port}/tcp"):
            text = f"service {service.spec.name} publishes the proxy's port {port}"
            yield ServiceConflict(service, text, "give it a route or another port instead")


def _find_task_conflicts(view: StoreView) -> Iterator[ServiceConflict]:
    """Yield the services whose tasks keep a proxy port from an earlier spec, as they do while an update is paused."""
    keys = {f"{port}/tcp" for port in list_proxy_ports(view)}
    for task in view.all(Task):
        held = [port for port in task.endpoint_ports if port.publish_mode == "host" and port_key(port) in keys]
        if held and not task.status.state.terminal and (service := view.get(Service, task.service_id)):
            text = f"a task of service {service.spec.name} still publishes the proxy's port {held[0].published_port}"
            yield ServiceConflict(service, text, "finish its update, or remove the service")


def _find_rollback_conflicts(view: StoreView) -> Iterator[ServiceConflict]:
    """Yield the services whose automatic rollback would publish a proxy port. It could commit concurrently with the domain."""
    for service in view.all(Service):
        can_roll_back = is_update_in_progress(service) or is_unproven(service)
        if can_roll_back and service.previous_spec and _claims_proxy_port(view, service.previous_spec, service.spec):
            text = f"service {service.spec.name} can still roll back to a port of the proxy"
            yield ServiceConflict(service, text, "finish its update, or remove the service")


def check_dashboard_hostname_unclaimed(view: StoreView, spec: ServiceSpec) -> None:
    """Raise InvalidArgument if a route of `spec` serves or redirects the dashboard's hostname."""
    for hostname in list_dashboard_hostnames(view):
        if hostname in route_hostnames(explicit_web_routes(spec)):
            raise InvalidArgument(f"hostname {hostname} is reserved for the dashboard: choose another hostname")


def check_dashboard_ports_unclaimed(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise InvalidArgument if `spec` publishes a proxy port that `old` did not publish in the same mode."""
    added = _list_added_ports(spec, old)
    if not added:
        return
    for port in list_protected_ports(view):
        if f"{port}/tcp" in added:
            raise InvalidArgument(
                f"port '{port}/tcp' is already in use by the proxy for the dashboard's domain: "
                "give this service a route (--web, or x-shoal.web), or publish another port"
            )


def check_api_port_unclaimed(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise Forbidden if a deploy user's `spec` newly publishes the TCP API's port, which would keep an admin from enabling it."""
    added = _list_added_ports(spec, old)
    if not added:
        return
    for cluster in view.all(Cluster):
        port = parse_api_port(cluster.spec.labels) or DEFAULT_API_PORT
        if f"{port}/tcp" in added:
            raise Forbidden(f"port '{port}/tcp' is reserved for the cluster's TCP API: publish another port")


def with_proxy_port_guard(view: StoreView, changes: Sequence[Change]) -> Sequence[Change]:
    """Also write the cluster if a service gains a proxy port, so that a concurrent `enable` conflicts and one of them is refused."""
    written = [change.object for change in changes if isinstance(change, PutObject)]
    if any(isinstance(each, Cluster) for each in written):
        return changes

    for service in (each for each in written if isinstance(each, Service)):
        before = view.get(Service, service.id)
        if _claims_proxy_port(view, service.spec, before.spec if before else ServiceSpec()):
            return [*changes, *map(PutObject, view.all(Cluster))]
    return changes


def _claims_proxy_port(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> bool:
    added = _list_added_ports(spec, old)
    return bool(added) and any(f"{port}/tcp" in added for port in list_proxy_ports(view))


def _list_added_ports(spec: ServiceSpec, old: ServiceSpec) -> set[str]:
    return {key for key, _ in _list_port_claims(spec) - _list_port_claims(old)}


def _list_port_claims(spec: ServiceSpec) -> set[tuple[str, str]]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    return {(port_key(port), port.publish_mode) for port in claimed_ports(ports)}
