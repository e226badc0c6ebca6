"""Computes where each VIP leads, from the control plane's endpoints. It performs no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from common.protocol.wire import ServiceEndpoint
from worker.network.services.balance import Destination, HeldPorts, LoadBalancerFrontend, nft_vip_frontend


def vips_by_network(endpoints: Collection[ServiceEndpoint]) -> dict[str, dict[LoadBalancerFrontend, Destination]]:
    awaited = _find_awaited_tasks(endpoints)
    vips: dict[str, dict[LoadBalancerFrontend, Destination]] = {}
    for endpoint in endpoints:
        if endpoint.vip:
            frontends = vips.setdefault(endpoint.network_id, {})
            frontends[nft_vip_frontend(endpoint.vip)] = _choose_destination(endpoint, awaited[endpoint.network_id])
    return vips


def _find_awaited_tasks(endpoints: Collection[ServiceEndpoint]) -> defaultdict[str, set[str]]:
    """Return the addresses of the held services' tasks, by network. They never wait themselves, so holds cannot form a cycle."""
    awaited: defaultdict[str, set[str]] = defaultdict(set)
    for endpoint in endpoints:
        if endpoint.held_vip_ports:
            awaited[endpoint.network_id].update(backend.address for backend in endpoint.backends if backend.address)
    return awaited


def _choose_destination(endpoint: ServiceEndpoint, awaited: Collection[str]) -> Destination:
    """Sort the addresses, so that an unchanged set compares equal."""
    ready = tuple(sorted(backend.address for backend in endpoint.backends if backend.ready and backend.address))
    if endpoint.held_vip_ports:
        return HeldPorts(endpoint.held_vip_ports, tuple(sorted(awaited)), ready)
    return ready
