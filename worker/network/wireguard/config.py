"""Models a WireGuard device's configuration and computes the changes between two configurations. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_address

import msgspec
from msgspec.structs import replace

from common.model import WireGuard
from common.protocol.wire import Peer
from worker.network.wireguard import keys

_KEEPALIVE_INTERVAL = 25


class WireGuardPeer(msgspec.Struct, frozen=True):
    """Describes a WireGuard peer: its endpoint and the single source address `allowed` from it.

    `keepalive` is the persistent keepalive interval in seconds. The first keepalive is sent immediately, which restores a lost
    session.
    """

    host: str = ""
    port: int = 0
    allowed: str = ""
    keepalive: int = 0


class WireGuardConfig(msgspec.Struct, frozen=True):
    """Holds a device's configuration. `peers` is keyed by base64 public key. The private key is omitted from the repr."""

    private: bytes
    port: int
    peers: dict[str, WireGuardPeer]

    def __repr__(self) -> str:
        return f"WireGuardConfig(port={self.port}, peers={self.peers!r})"


class WireGuardChanges(msgspec.Struct, frozen=True):
    """Describes a configuration update. Empty fields are left unchanged."""

    private: bytes = b""
    port: int = 0
    set: dict[str, WireGuardPeer] = {}
    remove: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"WireGuardChanges(port={self.port}, set={self.set!r}, remove={self.remove!r})"

    def __bool__(self) -> bool:
        return bool(self.private or self.port or self.set or self.remove)


def diff_wireguard_configs(before: WireGuardConfig, after: WireGuardConfig) -> WireGuardChanges:
    return WireGuardChanges(
        private=after.private if after.private != before.private else b"",
        port=after.port if after.port != before.port else 0,
        set={key: remote for key, remote in after.peers.items() if before.peers.get(key) != remote},
        remove=tuple(key for key in before.peers if key not in after.peers),
    )


def build_wireguard_peers(peers: Iterable[Peer], local_id: str) -> dict[str, WireGuardPeer]:
    """Return the WireGuard peers for the other nodes on encrypted networks: one for each current key and one for each next key."""
    nodes = {peer.node_id: peer for peer in peers if peer.wireguard and peer.node_id != local_id}
    return {key: remote for peer in nodes.values() for key, remote in _peers_for_node(peer)}


def key_rotation_rank(peers: Iterable[Peer], local_id: str) -> int:
    """Return this node's position, by node ID, among the nodes on encrypted networks."""
    return len({peer.node_id for peer in peers if peer.wireguard and peer.node_id < local_id})


def _peers_for_node(peer: Peer) -> Iterator[tuple[str, WireGuardPeer]]:
    info = peer.wireguard or WireGuard(key="")
    for key, keepalive in ((info.key, _KEEPALIVE_INTERVAL), (info.next_key, 0)):
        if key:
            yield (
                key,
                WireGuardPeer(str(ip_address(peer.host)), info.port, str(keys.tunnel_address_from_key(key)), keepalive),
            )


def with_tunnel_addresses(peers: Iterable[Peer]) -> list[Peer]:
    """Return the peers with their hosts replaced by in-tunnel addresses. Peers without a key are unreachable and are omitted."""
    return [
        replace(peer, host=str(keys.tunnel_address_from_key(peer.wireguard.key)))
        for peer in peers
        if peer.wireguard and peer.addresses
    ]


def nodes_without_wireguard_key(peers: Iterable[Peer]) -> set[str]:
    return {peer.node_id for peer in peers if peer.wireguard is None}
