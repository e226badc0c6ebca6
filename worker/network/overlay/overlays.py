"""What connects the bridges of the cluster's networks on different nodes: which tunnel each has here, and what is in it.

All of it follows from the peers that the control plane tells. Until it has told them, what an earlier daemon programmed stays.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from ipaddress import ip_address, ip_interface

import msgspec
import structlog

from common.mtu import chosen_mtu
from common.wire import Peer
from worker.network.base import Here
from worker.network.kernel import links
from worker.network.kernel.namespaces import NamespaceThreads
from worker.network.kernel.rtnl import Interface
from worker.network.model import options
from worker.network.model.live import LiveNetwork
from worker.network.overlay import forwarding, tunnels
from worker.network.overlay.forwarding import Forwarding
from worker.network.overlay.tunnels import OVERHEAD, Tunnel
from worker.network.wireguard import config, device
from worker.network.wireguard.tunnel import SecureTunnel

log = structlog.get_logger()


class Shown(msgspec.Struct, frozen=True):
    """What a network has on this node, or should have. Without a tunnel nothing is in it."""

    tunnel: Tunnel | None
    entries: Forwarding = Forwarding()


class Overlays:
    """`connect` and `disconnect` are called under the network's lock."""

    def __init__(self, mark: str, threads: NamespaceThreads, secure: SecureTunnel, here: Callable[[], Here]) -> None:
        self._mark = mark
        self._threads = threads
        self._secure = secure
        self._here = here
        self._peers: dict[str, list[Peer]] | None = None
        self._shown: dict[str, Shown] = {}
        self._foreign: set[str] = set()  # nodes that are reached on encrypted networks only

    def learn(self, peers: Sequence[Peer]) -> None:
        """The full set."""
        self._peers = {}
        for peer in peers:
            self._peers.setdefault(peer.network_id, []).append(peer)
        self._miss(peers)
        self._secure.learn(peers)

    async def settle(self) -> None:
        """All that are realised have been connected with what was learned."""
        await self._secure.settle()

    def is_told(self) -> bool:
        """Whether the control plane has told the peers since the daemon's start."""
        return self._peers is not None

    def own(self, network: LiveNetwork) -> tuple[Interface, ...] | None:
        """This node's own addresses on the network; None while they are not known."""
        if self._peers is None:
            return None
        lengths = {subnet.version: subnet.prefixlen for subnet in network.subnets}
        return tuple(
            ip_interface(f"{address}/{lengths[ip_address(address).version]}")
            for peer in self._of(network, own=True)
            for address in peer.addresses
        )

    def hosts(self) -> frozenset[tuple[str, int]]:
        """(address, UDP port) where nodes take in the cluster's networks, this one among them."""
        everyone = [peer for peers in (self._peers or {}).values() for peer in peers]
        own = {(self._here().data_path, peer.port) for peer in everyone[:1] if self._here().data_path}
        return frozenset(own | {(peer.host, peer.port) for peer in everyone})

    def showing(self) -> frozenset[str]:
        """Ids of the nodes whose tasks see the clients of published ports as they are."""
        return frozenset(peer.node_id for peers in (self._peers or {}).values() for peer in peers if peer.shows_clients)

    def addresses(self) -> set[str]:
        """All that anybody has on networks of the cluster, as far as it was told."""
        return {address for peers in (self._peers or {}).values() for peer in peers for address in peer.addresses}

    async def mtu(self, network: LiveNetwork) -> int:
        """What fits through the tunnel, or what a user chose: on encrypted networks only as far as it fits."""
        local = self._here().data_path
        chosen = chosen_mtu(network.model.spec.options)
        if not network.cluster or not local or (chosen and not network.encrypted):
            return network.options.mtu
        version = ip_address(local).version
        underlay = await self._threads.run(partial(links.underlay_mtu, local)) or options.BRIDGE_MTU
        if not network.encrypted:
            return underlay - OVERHEAD[version]
        fits = device.mtu_above(underlay, version) - OVERHEAD[6]
        return min(fits, network.options.mtu) if chosen else fits

    async def connect(self, network: LiveNetwork) -> None:
        """Bring the network's tunnel to what is known. The bridge is there. Idempotent."""
        if network.encrypted:
            self._secure.hold(network)
        if self._peers is None:
            return
        shown = self._shown.get(network.id)
        if network.encrypted and self._here().data_path:
            peers = self._of(network, own=False)
            self._secure.miss(peers)
            await self._secure.bring(network, peers[0].port if peers else 0)
        wanted = await self._threads.run(partial(self.wanted, network))
        if shown == wanted:
            return
        self._shown.pop(network.id, None)  # not known until it is done
        if wanted.tunnel is None:
            await self._threads.run(partial(tunnels.remove, interface(network)))
        else:
            before = shown.entries if shown and shown.tunnel == wanted.tunnel else None
            await self._threads.run(partial(tunnels.bring, wanted.tunnel, before, wanted.entries))
        self._shown[network.id] = wanted

    def wanted(self, network: LiveNetwork) -> Shown:
        """What the network should have here by what is known."""
        peers = self._of(network, own=False)
        if self._foreign and not network.encrypted:
            peers = [peer for peer in peers if peer.node_id not in self._foreign]
        tunnel = self._tunnel(network, peers, self._shown.get(network.id))
        return Shown(tunnel, forwarding.wanted(config.tunnelled(peers) if network.encrypted else peers))

    def doubt(self, network: LiveNetwork) -> None:
        """Somebody may have changed it: `connect` will look."""
        self._shown.pop(network.id, None)

    async def disconnect(self, network: LiveNetwork) -> None:
        """Idempotent."""
        self._shown.pop(network.id, None)
        if network.cluster:
            await self._threads.run(partial(tunnels.remove, interface(network)))
        if network.encrypted:
            await self._secure.release(network)

    def _of(self, network: LiveNetwork, *, own: bool) -> list[Peer]:
        here = self._here().node_id
        return [peer for peer in (self._peers or {}).get(network.id, ()) if (peer.node_id == here) == own]

    def _miss(self, peers: Sequence[Peer]) -> None:
        """Notice nodes on hosts of another IP version than this one's: no tunnel leads to both. Each is told of once."""
        local = self._here().data_path
        six = ":" in local
        foreign = {peer.node_id for peer in peers if (":" in peer.host) != six} if local else set()
        for node_id in foreign - self._foreign:
            log.warning(
                "a node has an address of the other IP version: it can be reached on encrypted networks only",
                node=node_id,
            )
        self._foreign = foreign

    def _tunnel(self, network: LiveNetwork, peers: list[Peer], shown: Shown | None) -> Tunnel | None:
        """None where nobody is to be reached. A tunnel whose last peer has gone stays."""
        local = self._here().data_path
        if not local:
            return None
        former = shown.tunnel if shown else None
        if not peers and former is None:
            return None
        return Tunnel(
            interface=interface(network),
            bridge=network.index,
            vni=network.model.vni,
            port=peers[0].port if peers or former is None else former.port,
            local="" if network.encrypted else tunnels.select_source_address(local),
            link=self._secure.link if network.encrypted else 0,
            mtu=network.mtu,
            alias=f"{self._mark}{network.name}",
        )


def interface(network: LiveNetwork) -> str:
    """The name of the network's tunnel."""
    return f"vx-{network.id[:12]}"
