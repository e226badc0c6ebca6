"""Keeps tasks off the host-mode ports that host processes have just used. Unlike a container, a task retries without a user's request."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from common.errors import ShoalError
from common.text.addresses import bracket_ipv6
from worker.network.base import PortMapping
from worker.network.services.foreign_ports import ForeignPorts
from worker.network.services.host_listeners import HostPort


@asynccontextmanager
async def respect_host_processes(foreign: ForeignPorts, mappings: Iterable[PortMapping]) -> AsyncIterator[None]:
    """Wrap the reservation of a task's ports. Raises ShoalError instead of running the block if one of them is held."""
    await foreign.settle_new_claims()
    foreign.end_expired_holds()
    fixed = [mapping for mapping in mappings if mapping.host_port and not mapping.last_host_port]
    held = [mapping for mapping in fixed if foreign.is_held(_host_port(mapping))]
    await _check_ports(foreign, held)
    if held:
        raise ShoalError(_describe_hold(foreign, held[0]))

    try:
        yield
    except ShoalError:
        await _check_ports(foreign, fixed)
        raise


async def _check_ports(foreign: ForeignPorts, mappings: Iterable[PortMapping]) -> None:
    by_address: dict[str, set[HostPort]] = defaultdict(set)
    for mapping in mappings:
        by_address[mapping.host_ip].add(_host_port(mapping))
    for address, ports in by_address.items():
        await foreign.check_published_ports(ports, address)


def _host_port(mapping: PortMapping) -> HostPort:
    return HostPort(mapping.protocol, mapping.host_port)


def _describe_hold(foreign: ForeignPorts, mapping: PortMapping) -> str:
    """Start with Docker's message, which clients match."""
    address = bracket_ipv6(mapping.host_ip or "0.0.0.0")
    conflict = (
        f"Bind for {address}:{mapping.host_port} failed: port is already allocated to another process on this host"
    )
    if foreign.is_awaited(_host_port(mapping)):
        return (
            f"{conflict}, which has left it. The node waits five minutes for that process to return: "
            "to take the port now, restart or deploy the service"
        )
    return f"{conflict}: find it with `ss -lntup`"
