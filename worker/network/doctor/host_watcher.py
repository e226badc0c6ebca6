"""Follows the host's forwarding sysctls, uplinks, DNS servers and interface for overlay traffic, and reports what it cannot repair.

It polls, because the kernel announces no change of the bridge sysctls. Uplinks and new bridges are followed through announcements.
No repair restarts a container or needs a manager. Choosing another address for the node is up to worker/membership.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.aio.timeouts import sleep_aligned
from common.errors import ShoalError
from common.model import NodeDescription
from common.net.mtu import MIN_IPV6_MTU
from worker.network.base import LocalNodeInfo
from worker.network.doctor.foreign_firewalls import list_routed_networks
from worker.network.doctor.host_dns import HostDnsFollower
from worker.network.firewall.host_forwarding import HostForwarding
from worker.network.kernel import links
from worker.network.kernel.bridge_filtering import list_global_filters
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.route_monitor import RouteMonitor
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.overlay.bridges import BridgeManager
from worker.network.overlay.overlays import OverlayTunnels
from worker.network.sandbox.sandboxes import NetworkSandboxes
from worker.network.wireguard.tunnel import WireGuardTunnel

POLL_INTERVAL = 4.0  # seconds
SYSCTL_FILE_POLL_INTERVAL = 30.0  # seconds; a file can make the node a router, which lifts the filter
_MIN_UPLINK_CHECK_INTERVAL = 0.25  # seconds; every container start changes an interface
_MIN_BRIDGE_CHECK_INTERVAL = 1.0  # seconds

log = structlog.get_logger()


class _Underlay(NamedTuple):
    """Holds the facts about the host from which tunnels are derived. Behind NAT, the address is never assigned."""

    address: str
    is_assigned: bool
    mtu: int


@dataclass(eq=False)
class HostNetworkWatcher:
    catalog: NetworkCatalog
    bridges: BridgeManager
    overlays: OverlayTunnels
    wireguard: WireGuardTunnel
    sandboxes: NetworkSandboxes
    forwarding: HostForwarding
    threads: NetnsThreadPool
    local_node: Callable[[], LocalNodeInfo]

    def __post_init__(self) -> None:
        self._applied: _Underlay | None = None
        self._last_assigned_address = ""
        self._last_problem = ""
        self._underlay_error = ""
        self._forwarding_error = ""
        self._host_dns = HostDnsFollower(self.sandboxes)

    def describe(self, node: NodeDescription) -> NodeDescription:
        interface_error = node.interface_error or self._underlay_error
        return replace(node, forwarding_error=self._forwarding_error, interface_error=interface_error)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            if self.forwarding.filters_uplinks:
                group.create_task(self._follow_uplinks(), name="uplinks")
            group.create_task(self._follow_bridges(), name="foreign bridges")
            while True:
                await sleep_aligned(POLL_INTERVAL)
                await self.check()

    async def _follow_uplinks(self) -> None:
        with closing(await self.threads.run(RouteMonitor, RouteMonitor.close)) as monitor:
            while True:
                await self.forwarding.follow_uplinks()
                await asyncio.sleep(_MIN_UPLINK_CHECK_INTERVAL)
                with suppress(TimeoutError):
                    async with asyncio.timeout(SYSCTL_FILE_POLL_INTERVAL):
                        await monitor.wait()

    async def _follow_bridges(self) -> None:
        with closing(await self.threads.run(RouteMonitor, RouteMonitor.close)) as monitor:
            while True:
                try:
                    await self.forwarding.follow_bridges()
                except OSError as error:
                    log.warning("failed to turn on br_netfilter for another program's bridge", error=str(error))
                await asyncio.sleep(_MIN_BRIDGE_CHECK_INTERVAL)
                await monitor.wait()

    async def check(self) -> None:
        await self._host_dns.check()

        error = await self._restore_forwarding()
        if error and error != self._forwarding_error:
            log.error("failed to restore forwarding", error=error)
        self._forwarding_error = error

        problem = await self._follow_underlay()
        # One failure may only be a race with a container's start, or a DHCP renewal.
        confirmed = problem if self._last_problem else ""
        if confirmed and confirmed != self._underlay_error:
            log.warning("overlay networks do not match the host's interface", reason=confirmed)
        self._underlay_error = confirmed
        self._last_problem = problem

    async def _restore_forwarding(self) -> str:
        """Return why a sysctl keeps the wrong value, or ""."""
        ipv6 = any(network.index and network.has_ipv6 for network in list_routed_networks(self.catalog))
        changed = 4 not in links.list_forwarded_versions() or list_global_filters()
        if not changed and not ipv6:  # the switch to a thread costs more than this check
            return ""
        try:
            await self.forwarding.claim(ipv6=ipv6)
            restored = await self.threads.run(partial(links.enable_ip_forwarding, ipv6=ipv6))
        except OSError as error:
            return f"{error.filename}: {error.strerror}" if error.filename else str(error)

        if restored:
            log.warning("restored sysctls that another process changed", sysctls=restored)
        return ""

    async def _follow_underlay(self) -> str:
        """Adapt the overlay networks if the underlay has changed. Return what prevents that, with its remedy, or ""."""
        address = self.local_node().data_path
        if not address:
            return ""
        underlay = await self.threads.run(partial(_read_underlay, address))
        if underlay == self._applied:
            return ""

        self._applied = None
        if underlay.is_assigned:
            self._last_assigned_address = address
        elif address == self._last_assigned_address:  # this is no NAT, so the default route's MTU does not apply
            return f"this node's address for overlay traffic, {address}, is no longer on any interface: restore it"

        networks = [network for network in self.catalog if network.cluster and network.mode == "bridge"]
        problem = await self._find_ipv6_conflict(networks, underlay) or await self._update_networks(networks)
        if not problem:
            self._applied = underlay
        return problem

    async def _find_ipv6_conflict(self, networks: list[LiveNetwork], underlay: _Underlay) -> str:
        """Describe a network whose containers would lose their IPv6 addresses, which is worse than fragmented packets."""
        for network in networks:
            if network.index and network.has_ipv6 and await self.overlays.compute_mtu(network) < MIN_IPV6_MTU:
                return (
                    f"the MTU of this node's interface, {underlay.mtu}, is too small for IPv6 on network {network.name}: "
                    "raise it, or recreate the network without IPv6"
                )
        return ""

    async def _update_networks(self, networks: list[LiveNetwork]) -> str:
        """Update every network, and describe the last failure."""
        self.wireguard.invalidate_mtu()
        problem = ""
        for network in networks:
            try:
                await self.bridges.update_mtu(network)
                await self.sandboxes.apply_mtu(network)
            except (ShoalError, OSError) as error:
                problem = (
                    f"failed to adapt network {network.name} to this node's interface ({error}): "
                    "run `shoal network doctor --repair`"
                )
        return problem


def _read_underlay(address: str) -> _Underlay:
    return _Underlay(address, links.has_address(address), links.underlay_mtu(address, encrypted=False))
