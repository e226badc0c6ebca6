"""Checks the host's devices: each network's bridge, its VXLAN tunnel and forwarding entries, and orphaned devices."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from worker.network.checks import PRESENT, CheckedNetworkResource, NetworkDriftCheck
from worker.network.kernel import links, rtnl
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.overlay import bridges, forwarding, overlays
from worker.network.overlay.bridges import BridgeManager
from worker.network.overlay.forwarding import VxlanForwardingEntries
from worker.network.overlay.overlays import OverlayTunnels

Facts = dict[CheckedNetworkResource, str]


class NetworkDeviceChecks:
    """Provides the device checks. This daemon's devices are identified by the prefix of their alias."""

    def __init__(
        self,
        alias_prefix: str,
        catalog: NetworkCatalog,
        bridges: BridgeManager,
        overlays: OverlayTunnels,
        threads: NetnsThreadPool,
    ) -> None:
        self._alias_prefix = alias_prefix
        self._catalog = catalog
        self._bridges = bridges
        self._overlays = overlays
        self._threads = threads

    def checks(self) -> Iterator[NetworkDriftCheck]:
        for network in self._catalog:
            if network.mode == "bridge":
                yield self._bridge_check(network)
            if network.cluster:
                yield self._tunnel_check(network)
        yield NetworkDriftCheck(
            name="devices of this node",
            desired=self._expect_no_orphans,
            read=self._find_orphans,
            repair=self._remove_orphans,
        )

    def _bridge_check(self, network: LiveNetwork) -> NetworkDriftCheck:
        return NetworkDriftCheck(
            name=f"bridge {network.options.interface}",
            networks=frozenset({network.id}),
            desired=partial(_desired_bridge_facts, network),
            read=partial(_read_bridge, network),
            repair=partial(self._bridges.repair, network),
        )

    def _tunnel_check(self, network: LiveNetwork) -> NetworkDriftCheck:
        return NetworkDriftCheck(
            name=f"tunnel {overlays.vxlan_device_name(network)}",
            networks=frozenset({network.id}),
            desired=partial(self._desired_tunnel_facts, network),
            read=partial(_read_tunnel, network),
            repair=partial(self._bridges.repair, network),
        )

    def _desired_tunnel_facts(self, network: LiveNetwork) -> Facts | None:
        if not network.index or not self._overlays.has_received_peers():
            return None
        desired = self._overlays.desired_state(network)
        if (tunnel := desired.tunnel) is None:
            return {}
        details = (
            f"VNI {tunnel.vni} on port {tunnel.port} {_describe_source(tunnel.local, tunnel.link)}",
            f"MTU {tunnel.mtu}, up, on bridge {network.options.interface}",
        )
        return {
            CheckedNetworkResource(network.name, f"tunnel {tunnel.interface}"): ", ".join(details),
            **_forwarding_facts(network, desired.entries),
        }

    def _expected_device_names(self) -> set[str]:
        """Return the names of all devices that may exist, including those being created or removed."""
        active = [network for network in self._catalog if network.index or _may_have_devices(network)]
        return {network.options.interface for network in active} | {overlays.vxlan_device_name(n) for n in active}

    def _expect_no_orphans(self) -> Facts:
        return {}

    def _find_orphans(self) -> Facts:
        expected = self._expected_device_names()
        with NetlinkSocket() as sock:
            orphans = [
                link
                for link in rtnl.list_links(sock)
                if link.alias.startswith(self._alias_prefix) and link.name not in expected
            ]
        return {
            CheckedNetworkResource("", f"{link.kind} {link.name}"): f"left over from {link.alias}" for link in orphans
        }

    async def _remove_orphans(self) -> None:
        for orphan in await self._threads.run(self._find_orphans):
            await self._threads.run(partial(links.remove_interface, orphan.subject.split()[1]))


def _may_have_devices(network: LiveNetwork) -> bool:
    """Return whether the network may have devices although it is not set up, e.g. mid-change or before the managers respond."""
    return network.lock.locked() or network.removing or network.model.spec.ingress


def _desired_bridge_facts(network: LiveNetwork) -> Facts | None:
    if not network.index:
        return None
    spec = bridges.build_bridge_spec(network, network.node_addresses)
    return {
        CheckedNetworkResource(network.name, f"bridge {spec.name}"): f"up, with MAC address {spec.mac}"
        if spec.exact
        else "up",
        **{_address_resource(network, str(address)): PRESENT for address in spec.addresses},
    }


def _read_bridge(network: LiveNetwork) -> Facts:
    """Read the bridge's state. Users may add their own addresses, so extra ones count only if the bridge is marked `exact`."""
    spec = bridges.build_bridge_spec(network, network.node_addresses)
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, spec.name)
        if link is None or link.kind != "bridge":
            return {}
        addresses = [a for index, a in rtnl.list_prefixed_addresses(sock) if index == link.index]
    state = "up" if link.up else "down"
    description = f"{state}, with MAC address {link.mac}" if spec.exact else state
    relevant = [str(address) for address in addresses if spec.exact or address in spec.addresses]
    return {
        CheckedNetworkResource(network.name, f"bridge {spec.name}"): description,
        **{_address_resource(network, a): PRESENT for a in relevant},
    }


def _address_resource(network: LiveNetwork, address: str) -> CheckedNetworkResource:
    return CheckedNetworkResource(network.name, f"address {address} of bridge {network.options.interface}")


def _read_tunnel(network: LiveNetwork) -> Facts:
    name = overlays.vxlan_device_name(network)
    with NetlinkSocket() as sock:
        link, device = rtnl.get_link(sock, name), rtnl.get_vxlan(sock, name)
        if link is None or device is None:
            return {}
        entries = forwarding.read_fdb_entries(sock, link.index)
        master = rtnl.link_names(sock).get(link.master, "none")
    _, vni, port, local, parent = device
    details = (
        f"VNI {vni} on port {port} {_describe_source(local, parent)}",
        f"MTU {link.mtu}, {'up' if link.up else 'down'}, on bridge {master}",
    )
    return {
        CheckedNetworkResource(network.name, f"tunnel {name}"): ", ".join(details),
        **_forwarding_facts(network, entries),
    }


def _describe_source(local: str, link: int) -> str:
    if local:
        return f"from {local}"
    return f"through device {link}" if link else "from the route's source address"


def _forwarding_facts(network: LiveNetwork, entries: VxlanForwardingEntries) -> Facts:
    name = overlays.vxlan_device_name(network)
    fdb = {
        f"forwarding entry of {mac} in {name}": f"to {host}" if host else "present on the tunnel but not on its bridge"
        for mac, host in entries.fdb.items()
    }
    neighbors = {f"neighbor entry of {ip} in {name}": mac for ip, mac in entries.neighbors.items()}
    return {CheckedNetworkResource(network.name, subject): state for subject, state in (fdb | neighbors).items()}
