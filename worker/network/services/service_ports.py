"""Computes how this node handles each published service port, from the control plane's endpoints. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from common.model import PortConfig
from common.protocol.wire import Backend, ServiceEndpoint
from worker.network.relay.wire import IPV6_TO_IPV4
from worker.network.services import balance
from worker.network.services.balance import Backends, IngressMesh, LoadBalancerFrontend


class ProxyProtocolPort(msgspec.Struct, frozen=True):
    """Describes a relayed port and its backends. `version` is that of the PROXY protocol (v1 or v2), or IPV6_TO_IPV4."""

    version: str
    backends: list[tuple[str, int]]


class HealthPortStatus(msgspec.Struct, frozen=True):
    """Holds what a health port reports. `tasks` is the number of the service's ready tasks on this node."""

    service_id: str
    service_name: str
    tasks: int


class PublishedPorts(msgspec.Struct, frozen=True):
    """Groups ports by mechanism: `frontends` use nftables, `relays` the relay process, and `health` are health ports."""

    frontends: dict[LoadBalancerFrontend, Backends] = {}
    relays: dict[int, ProxyProtocolPort] = {}
    health: dict[int, HealthPortStatus] = {}


def plan_published_ports(endpoints: Iterable[ServiceEndpoint], mesh: IngressMesh) -> PublishedPorts:
    """Return the ingress-mode ports and their backends. A port without ready tasks has no backends and rejects connections."""
    plan = PublishedPorts()
    for endpoint in endpoints:
        for port in endpoint.ports:
            if port.publish_mode == "ingress" and port.published_port:
                _add_port(plan, endpoint, port, mesh)
    return plan


def _add_port(plan: PublishedPorts, endpoint: ServiceEndpoint, port: PortConfig, mesh: IngressMesh) -> None:
    ready = [backend for backend in endpoint.backends if backend.ready]
    targets = sorted(
        (address, _target_port(backend, port))
        for backend in ready
        for address in backend_addresses(backend)
        if mesh.can_reach(address)
    )
    if port.policy == "local":
        targets = [(address, number) for address, number in targets if address in mesh.local_tasks]
        local = sum(backend.address in mesh.local_tasks for backend in ready)
        if port.health_port:
            plan.health[port.health_port] = HealthPortStatus(endpoint.service_id, endpoint.service_name, local)
    if port.proxy_protocol:
        plan.relays[port.published_port] = ProxyProtocolPort(port.proxy_protocol, targets)
        return

    if mesh.relays_ipv6 and port.protocol == "tcp":
        targets = [(address, number) for address, number in targets if ":" not in address]
        plan.relays[port.published_port] = ProxyProtocolPort(IPV6_TO_IPV4, targets)
    frontend = balance.nft_port_frontend(port.protocol, port.published_port)
    if endpoint.holds_ports and port.protocol == "tcp":
        plan.frontends[frontend] = balance.HELD
    else:
        plan.frontends[frontend] = tuple(f"{address} . {number}" for address, number in targets)


def _target_port(backend: Backend, port: PortConfig) -> int:
    overrides = backend.target_ports.published if backend.target_ports else {}
    return overrides.get(f"{port.published_port}/{port.protocol}", port.target_port)


def backend_addresses(backend: Backend) -> Iterator[str]:
    return filter(None, (backend.address, backend.address6))
