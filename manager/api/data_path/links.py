"""Selects the links between nodes that a data path test covers, and evaluates the nodes' reports. It performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from common.model import Network, Node
from common.net.mtu import MAX_MTU, configured_mtu
from common.protocol.data_path import DataPathReport, ProbePeer
from manager.dispatcher.peers import data_path_address, data_path_sources

RING_NEIGHBORS = 4  # on each side, so that up to nine nodes are tested in all pairs


def select_peers(node_ids: Sequence[str], focus: Collection[str]) -> dict[str, list[str]]:
    """Arrange the nodes in a ring and return each node's neighbors. Every selected pair includes a node in `focus`."""
    peers: dict[str, dict[str, None]] = {}
    for position, node_id in enumerate(node_ids):
        for distance in range(1, min(RING_NEIGHBORS + 1, len(node_ids))):
            other = node_ids[(position + distance) % len(node_ids)]
            if node_id in focus or other in focus:
                peers.setdefault(node_id, {})[other] = None
                peers.setdefault(other, {})[node_id] = None
    return {node_id: [*others] for node_id, others in peers.items()}


def largest_network_mtu(networks: Iterable[Network], *, encrypted: bool) -> int:
    """Return the largest MTU that an overlay network of this kind can have, or 0 if the cluster uses only the other kind."""
    overlays = [network for network in networks if network.spec.driver == "overlay"]
    mtus = (configured_mtu(n.spec.options) or MAX_MTU for n in overlays if n.encrypted == encrypted)
    return max(mtus, default=0 if overlays else MAX_MTU)


class LinkResult(NamedTuple):
    """Describes one direction between two nodes. `expected` and `received` are packet sizes; 0 means that nothing arrived."""

    sender: str
    receiver: str
    encrypted: bool
    expected: int
    received: int


@dataclass(eq=False)
class DataPathResults:
    """Holds the state of a test. All keys are node IDs.

    `plain_limit` and `encrypted_limit` are the results of `largest_network_mtu`. `reports` has the latest report of each node that
    is still taking part, and `connect_errors` the failed TCP connections by (client, server). With `opens_tunnels`, WireGuard is
    also tested between nodes that share no encrypted network.
    """

    nodes: Mapping[str, Node]
    peers: Mapping[str, Sequence[str]]
    plain_limit: int
    encrypted_limit: int
    opens_tunnels: bool = False
    reports: dict[str, DataPathReport] = field(default_factory=dict)
    connect_errors: dict[tuple[str, str], str] = field(default_factory=dict)

    def responding_peers(self, node_id: str) -> list[str]:
        return [peer for peer in self.peers[node_id] if peer in self.reports]

    def has_same_ip_version(self, first: str, second: str) -> bool:
        return (":" in data_path_address(self.nodes[first])) == (":" in data_path_address(self.nodes[second]))

    def packet_size(self, sender: str, receiver: str, *, encrypted: bool) -> int:
        """Return the largest packet that overlay networks need between two nodes, or 0 if they do not use this kind of tunnel."""
        source, target = self.reports.get(sender), self.reports.get(receiver)
        if source is None or target is None:
            return 0
        if encrypted:
            is_shared = receiver in source.encrypted_peers and sender in target.encrypted_peers
            return min(source.encrypted.mtu, target.encrypted.mtu, self.encrypted_limit) if is_shared else 0
        is_usable = self.has_same_ip_version(sender, receiver)
        return min(source.plain.mtu, target.plain.mtu, self.plain_limit) if is_usable else 0

    def build_probe_peers(self, node_id: str, *, connect: bool) -> list[ProbePeer]:
        """Return the peers for a node's next round. With `connect`, the node also tests their TCP ports."""
        return [
            ProbePeer(
                node_id=peer,
                host=data_path_address(self.nodes[peer]),
                peer_address=self.nodes[peer].description.peer_address if connect else "",
                plain_size=self.packet_size(node_id, peer, encrypted=False),
                encrypted_size=self.packet_size(node_id, peer, encrypted=True),
                wireguard=self.nodes[peer].description.wireguard if self.opens_tunnels else None,
                sources=data_path_sources(self.nodes[peer]),
            )
            for peer in self.peers[node_id]
        ]

    def links(self) -> Iterator[LinkResult]:
        for receiver, report in self.reports.items():
            for sender in self.peers[receiver]:
                for encrypted, tunnel in ((False, report.plain), (True, report.encrypted)):
                    if expected := self.packet_size(sender, receiver, encrypted=encrypted):
                        yield LinkResult(sender, receiver, encrypted, expected, tunnel.received.get(sender, 0))

    def nodes_with_missing_packets(self, *, encrypted_only: bool) -> set[str]:
        links = (link for link in self.links() if link.encrypted or not encrypted_only)
        incomplete = (link for link in links if link.received < link.expected)
        return {node_id for link in incomplete for node_id in (link.sender, link.receiver)}
