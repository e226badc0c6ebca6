"""Balances each published service port, on every address of this host, across the service's ready tasks on all nodes.

The control plane assigns the ports. They are reserved here like container ports, so that no container can take them. If a container
already publishes the same port, the service takes precedence. If another process has bound the port, that process keeps it, even across
its restart (foreign_ports.py), and the service remains reachable through other nodes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import partial

import structlog

from worker.network.checks import NftTable
from worker.network.firewall.ports import WILDCARD_ADDRESSES, HostPortReservations
from worker.network.kernel import conntrack
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.nft import NftContext
from worker.network.services import balance, closed_flows
from worker.network.services.balance import Backends, IngressMesh, LoadBalancerFrontend
from worker.network.services.foreign_ports import ForeignPorts
from worker.network.services.host_listeners import HostPort

log = structlog.get_logger()


def ingress_table_script(frontends: Mapping[LoadBalancerFrontend, Backends], mesh: IngressMesh, table: str) -> str:
    snat_rules = balance.snat_update_script(table, IngressMesh(), mesh)
    dnat_rules = balance.nft_frontend_update_script(table, {}, frontends)
    return balance.nft_port_table_script(table) + snat_rules + dnat_rules


class IngressPorts:
    def __init__(
        self, table: str, ports: HostPortReservations, foreign: ForeignPorts, threads: NetnsThreadPool
    ) -> None:
        self._foreign = foreign
        self._table = table
        self._ports = ports
        self._reserved: set[LoadBalancerFrontend] = set()
        self._shared: set[LoadBalancerFrontend] = set()  # already published by a container
        self._conflicting: set[LoadBalancerFrontend] = set()  # bound by other processes
        self._held_relays: set[int] = set()
        self._threads = threads
        self._nft = NftContext()
        self._applied: dict[LoadBalancerFrontend, Backends] | None = None
        self._mesh = IngressMesh()
        self._has_timeout_policies = False

    async def probe_kernel(self) -> None:
        self._has_timeout_policies = await self._threads.run(closed_flows.has_timeout_policies)

    async def set_ports(self, desired: dict[LoadBalancerFrontend, Backends], mesh: IngressMesh) -> None:
        """Apply the full set of ports. Rules from a previous daemon stay in place until the first call.

        A port without backends rejects connections, unless a local container also publishes it.
        """
        await self._foreign.settle_new_claims()
        self._reserve_ports(desired, mesh)
        available = {front: backends for front, backends in desired.items() if front not in self._conflicting}
        desired = {front: backends for front, backends in available.items() if backends or front in self._reserved}
        before = self._applied or {}
        if self._applied is None:
            self._nft.replace_nat_table(self._table, partial(self._render_table, desired, mesh))
        else:
            script = balance.snat_update_script(self._table, self._mesh, mesh)
            script += balance.nft_frontend_update_script(self._table, before, desired)
            if self._has_timeout_policies and mesh.interface != self._mesh.interface:
                script += closed_flows.rule_script(self._table, mesh.interface)
            if script:
                self._nft.apply(script)
        self._applied, self._mesh = desired, mesh
        fresh = {front: backends for front, backends in desired.items() if not before.get(front)}
        await self._flush_flows(balance.removed_backend_addresses(before, desired), fresh)
        await self._foreign.check_published_ports({_host_port(front) for front in self._conflicting})

    async def check_relayed_ports(self, unbound: Collection[int]) -> None:
        """Find the conflicts among the TCP ports that the relay should bind and has not bound yet."""
        ports = {HostPort("tcp", number) for number in unbound}
        await self._foreign.check_published_ports(ports)
        self._held_relays = {port.number for port in ports if self._foreign.is_held(port)}

    def _render_table(self, frontends: Mapping[LoadBalancerFrontend, Backends], mesh: IngressMesh, table: str) -> str:
        script = ingress_table_script(frontends, mesh, table)
        if self._has_timeout_policies:
            script += closed_flows.policy_script(table)
            script += closed_flows.rule_script(table, mesh.interface)
        return script

    async def _flush_flows(self, removed: Collection[str], routed: Mapping[LoadBalancerFrontend, Backends]) -> None:
        """Delete outdated conntrack flows, so that a continuous UDP sender reaches the port's current backends."""
        ports = {
            ("", front.port): balance.backend_ips(routed[front])
            for front in routed
            if front.protocol == "udp" and routed[front]
        }
        if removed or ports:
            await self._threads.run(partial(conntrack.delete_conntrack_flows, removed, ports))

    @property
    def conflicting_ports(self) -> list[str]:
        """Return the ports that other processes on this host occupy or have just left, such as "22/tcp"."""
        ports = {*map(_host_port, self._conflicting), *(HostPort("tcp", number) for number in self._held_relays)}
        return sorted(map(str, ports))

    def desired_table(self) -> NftTable | None:
        """Return the desired table of service ports, or None before the first `set_ports`."""
        if self._applied is None:
            return None
        return NftTable(self._table, self._render_table(self._applied, self._mesh, self._table))

    async def repair(self) -> None:
        if self._applied is not None:
            self._nft.replace_nat_table(self._table, partial(self._render_table, self._applied, self._mesh))
            await self._flush_flows((), self._applied)

    def _reserve_ports(self, desired: Iterable[LoadBalancerFrontend], mesh: IngressMesh) -> None:
        kept = set(desired) if mesh.relays_ipv6 == self._mesh.relays_ipv6 else set()
        for front in self._reserved - kept:
            self._ports.release(front.protocol, _reserved_addresses(front, self._mesh), front.port)
        self._reserved &= kept
        held = {front for front in set(desired) - self._reserved if self._foreign.is_held(_host_port(front))}
        for front in set(desired) - self._reserved - held:
            if self._ports.try_reserve(front.protocol, _reserved_addresses(front, mesh), front.port):
                self._reserved.add(front)
        self._ports.close_unclaimed_listeners()  # containers reserved theirs at startup
        unreserved = set(desired) - self._reserved
        taken = held | {front for front in unreserved if self._ports.is_used_externally(front.protocol, front.port)}
        for front in taken - self._conflicting:
            log.warning(
                "service port is in use by another process, not publishing it on this node",
                port=front.key,
            )
        self._conflicting = taken
        shared = unreserved - taken
        for front in shared - self._shared:
            log.warning("service port is also published by a container, routing it to the service", port=front.key)
        self._shared = shared
        self._ports.set_blocked((front.protocol, front.port) for front in shared)

    def close(self) -> None:
        self._nft.close()


def _host_port(front: LoadBalancerFrontend) -> HostPort:
    return HostPort(front.protocol, front.port)


def _reserved_addresses(front: LoadBalancerFrontend, mesh: IngressMesh) -> list[str]:
    if mesh.relays_ipv6 and front.protocol == "tcp":
        return [WILDCARD_ADDRESSES[4]]  # the relay binds the other one
    return [*WILDCARD_ADDRESSES.values()]
