"""Determines each overlay network's VXLAN tunnel and forwarding entries on this node.

Both are derived from the peers that the control plane sends. Until the first set arrives, the state left by a previous daemon is
kept.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from ipaddress import ip_address, ip_interface

import msgspec
import structlog

from common.net.mtu import configured_mtu
from common.protocol.wire import Peer
from worker.network.base import LocalNodeInfo
from worker.network.kernel import links
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.rtnl import Interface
from worker.network.model.live import LiveNetwork
from worker.network.overlay import forwarding, tunnels
from worker.network.overlay.forwarding import VxlanForwardingEntries
from worker.network.overlay.tunnels import VXLAN_OVERHEAD, VxlanSpec
from worker.network.wireguard import config, device
from worker.network.wireguard.tunnel import WireGuardTunnel

log = structlog.get_logger()


class OverlayTunnelState(msgspec.Struct, frozen=True):
    """Describes a network's desired or applied tunnel and its entries."""

    tunnel: VxlanSpec | None
    entries: VxlanForwardingEntries = VxlanForwardingEntries()


class OverlayTunnels:
    """Maintains the tunnels of overlay networks. Callers of `sync_tunnel` and `remove_tunnel` must hold the network's lock."""

    def __init__(
        self,
        alias_prefix: str,
        threads: NetnsThreadPool,
        wireguard: WireGuardTunnel,
        local_node: Callable[[], LocalNodeInfo],
    ) -> None:
        self._alias_prefix = alias_prefix
        self._threads = threads
        self._wireguard = wireguard
        self._local_node = local_node
        self._peers: dict[str, list[Peer]] | None = None
        self._applied: dict[str, OverlayTunnelState] = {}
        # nodes on the other IP version, reachable only on encrypted networks
        self._other_family_nodes: set[str] = set()

    def set_peers(self, peers: Sequence[Peer]) -> None:
        self._peers = {}
        for peer in peers:
            self._peers.setdefault(peer.network_id, []).append(peer)
        self._track_other_family_nodes(peers)
        self._wireguard.set_peers(peers)

    async def prune_wireguard(self) -> None:
        """Remove unused WireGuard state. Call this after `sync_tunnel` has applied the current peers to every active network."""
        await self._wireguard.prune()

    def has_received_peers(self) -> bool:
        return self._peers is not None

    def node_addresses(self, network: LiveNetwork) -> tuple[Interface, ...] | None:
        """Return this node's addresses on the network, or None if no peers have been received yet."""
        if self._peers is None:
            return None
        lengths = {subnet.version: subnet.prefixlen for subnet in network.subnets}
        return tuple(
            ip_interface(f"{address}/{lengths[ip_address(address).version]}")
            for peer in self._network_peers(network, own=True)
            for address in peer.addresses
        )

    def data_path_endpoints(self) -> frozenset[tuple[str, int]]:
        """Return the (address, UDP port) on which each node, including this one, receives overlay traffic."""
        all_peers = [peer for peers in (self._peers or {}).values() for peer in peers]
        local = {(self._local_node().data_path, peer.port) for peer in all_peers[:1] if self._local_node().data_path}
        return frozenset(local | {(peer.host, peer.port) for peer in all_peers})

    def nodes_preserving_client_ip(self) -> frozenset[str]:
        """Return the IDs of the nodes whose tasks can see the real client IP on published ports."""
        return frozenset(
            peer.node_id for peers in (self._peers or {}).values() for peer in peers if peer.preserves_client_ip
        )

    def peer_addresses(self) -> set[str]:
        return {address for peers in (self._peers or {}).values() for peer in peers for address in peer.addresses}

    def wireguard_addresses(self, node_ids: Collection[str]) -> dict[str, str]:
        """Return the in-tunnel addresses of those nodes that share an encrypted network with this one, by node ID."""
        peers = (peer for peers in (self._peers or {}).values() for peer in peers if peer.node_id in node_ids)
        return {peer.node_id: peer.host for peer in config.with_tunnel_addresses(peers)}

    async def compute_mtu(self, network: LiveNetwork) -> int:
        """Return the user's MTU, or else the largest that fits the tunnel. On encrypted networks, the user's MTU is capped to fit."""
        local = self._local_node().data_path
        user_mtu = configured_mtu(network.model.spec.options)
        if not network.cluster or not local or (user_mtu and not network.encrypted):
            return network.options.mtu
        underlay = await self._threads.run(partial(links.underlay_mtu, local, encrypted=network.encrypted))
        max_mtu = overlay_mtu(underlay, ip_address(local).version, encrypted=network.encrypted)
        return min(max_mtu, network.options.mtu) if user_mtu else max_mtu

    async def sync_tunnel(self, network: LiveNetwork) -> None:
        """Sync the network's tunnel to the current peers. The bridge must exist. Idempotent."""
        if self._peers is None:
            return
        applied = self._applied.get(network.id)
        peers = self._network_peers(network, own=False)
        needs_tunnel = bool(peers or (applied and applied.tunnel))
        if network.encrypted and needs_tunnel and self._local_node().data_path:
            self._wireguard.warn_missing_keys(peers)
            await self._wireguard.prepare_network(network, peers[0].port if peers else 0)
        desired = await self._threads.run(partial(self.desired_state, network))
        if applied == desired:
            return
        self._applied.pop(network.id, None)  # the state is unknown until the update succeeds
        if desired.tunnel is None:
            await self._threads.run(partial(tunnels.remove_vxlan_tunnel, vxlan_device_name(network)))
        else:
            before = applied.entries if applied and applied.tunnel == desired.tunnel else None
            await self._threads.run(partial(tunnels.sync_vxlan_tunnel, desired.tunnel, before, desired.entries))
        self._applied[network.id] = desired

    def desired_state(self, network: LiveNetwork) -> OverlayTunnelState:
        peers = self._network_peers(network, own=False)
        if self._other_family_nodes and not network.encrypted:
            peers = [peer for peer in peers if peer.node_id not in self._other_family_nodes]
        tunnel = self._build_tunnel_spec(network, peers, self._applied.get(network.id))
        return OverlayTunnelState(
            tunnel, forwarding.desired_fdb_entries(config.with_tunnel_addresses(peers) if network.encrypted else peers)
        )

    def invalidate(self, network: LiveNetwork) -> None:
        """Discard the cached state, so that the next `sync_tunnel` reads it from the kernel."""
        self._applied.pop(network.id, None)

    async def remove_tunnel(self, network: LiveNetwork) -> None:
        """Remove the network's tunnel. Idempotent."""
        self._applied.pop(network.id, None)
        if network.cluster:
            await self._threads.run(partial(tunnels.remove_vxlan_tunnel, vxlan_device_name(network)))
        if network.encrypted:
            await self._wireguard.unregister_network(network)

    def _network_peers(self, network: LiveNetwork, *, own: bool) -> list[Peer]:
        local_id = self._local_node().node_id
        return [peer for peer in (self._peers or {}).get(network.id, ()) if (peer.node_id == local_id) == own]

    def _track_other_family_nodes(self, peers: Sequence[Peer]) -> None:
        """Track the nodes whose data path uses the other IP version, and warn once about each. One tunnel cannot serve both versions."""
        local = self._local_node().data_path
        ipv6 = ":" in local
        foreign = {peer.node_id for peer in peers if (":" in peer.host) != ipv6} if local else set()
        for node_id in foreign - self._other_family_nodes:
            log.warning(
                "node uses a different IP version and is reachable only on encrypted networks",
                node=node_id,
            )
        self._other_family_nodes = foreign

    def _build_tunnel_spec(
        self, network: LiveNetwork, peers: list[Peer], applied: OverlayTunnelState | None
    ) -> VxlanSpec | None:
        """Return the tunnel spec, or None if there are no remote peers. An existing tunnel is kept after its last peer leaves."""
        local = self._local_node().data_path
        if not local:
            return None
        previous = applied.tunnel if applied else None
        if not peers and previous is None:
            return None
        return VxlanSpec(
            interface=vxlan_device_name(network),
            bridge=network.index,
            vni=network.model.vni,
            port=peers[0].port if peers or previous is None else previous.port,
            local="" if network.encrypted else tunnels.select_source_address(local),
            link=self._wireguard.device_index if network.encrypted else 0,
            mtu=network.mtu,
            alias=f"{self._alias_prefix}{network.name}",
        )


def overlay_mtu(underlay_mtu: int, ip_version: int, *, encrypted: bool) -> int:
    """Return the largest MTU of an overlay network whose packets fit the underlay."""
    if encrypted:
        return device.mtu_for_underlay(underlay_mtu, ip_version) - VXLAN_OVERHEAD[6]
    return underlay_mtu - VXLAN_OVERHEAD[ip_version]


def vxlan_device_name(network: LiveNetwork) -> str:
    return f"vx-{network.id[:12]}"
