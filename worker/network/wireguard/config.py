"""What a WireGuard device is to know, and what it has to be told to get there. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_address

import msgspec
from msgspec.structs import replace

from common.model import WireGuard
from common.wire import Peer
from worker.network.wireguard import keys

_KEEPALIVE_INTERVAL = 25


class WireGuardPeer(msgspec.Struct, frozen=True):
    """Another node by one of its public keys: where it takes packets in, and the one address that may come from it.

    `alive`: seconds between signs of life, the first of which is sent at once, so that who has lost a session gets another one.
    """

    host: str = ""
    port: int = 0
    allowed: str = ""
    alive: int = 0


class WireGuardConfig(msgspec.Struct, frozen=True):
    """`remotes` by public key in base64. Raw private keys are never shown."""

    private: bytes
    port: int
    remotes: dict[str, WireGuardPeer]

    def __repr__(self) -> str:
        return f"Config(port={self.port}, remotes={self.remotes!r})"


class WireGuardChanges(msgspec.Struct, frozen=True):
    """Empty fields stay as they are."""

    private: bytes = b""
    port: int = 0
    set: dict[str, WireGuardPeer] = {}
    remove: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"Changes(port={self.port}, set={self.set!r}, remove={self.remove!r})"

    def __bool__(self) -> bool:
        return bool(self.private or self.port or self.set or self.remove)


def diff_configs(before: WireGuardConfig, after: WireGuardConfig) -> WireGuardChanges:
    return WireGuardChanges(
        private=after.private if after.private != before.private else b"",
        port=after.port if after.port != before.port else 0,
        set={key: remote for key, remote in after.remotes.items() if before.remotes.get(key) != remote},
        remove=tuple(key for key in before.remotes if key not in after.remotes),
    )


def build_wireguard_peers(peers: Iterable[Peer], here: str) -> dict[str, WireGuardPeer]:
    """The other nodes among the peers of encrypted networks, by the key in use and the one to come."""
    nodes = {peer.node_id: peer for peer in peers if peer.wireguard and peer.node_id != here}
    return {key: remote for peer in nodes.values() for key, remote in _peers_for_node(peer)}


def rotation_rank(peers: Iterable[Peer], here: str) -> int:
    """How many other nodes on encrypted networks come before this one, in an order that is the same on all of them."""
    return len({peer.node_id for peer in peers if peer.wireguard and peer.node_id < here})


def _peers_for_node(peer: Peer) -> Iterator[tuple[str, WireGuardPeer]]:
    found = peer.wireguard or WireGuard(key="")
    for key, alive in ((found.key, _KEEPALIVE_INTERVAL), (found.next_key, 0)):
        if key:
            yield key, WireGuardPeer(str(ip_address(peer.host)), found.port, str(keys.tunnel_address(key)), alive)


def with_tunnel_addresses(peers: Iterable[Peer]) -> list[Peer]:
    """The peers as they are reached inside the tunnel. Without a key they are not reached."""
    return [
        replace(peer, host=str(keys.tunnel_address(peer.wireguard.key)))
        for peer in peers
        if peer.wireguard and peer.addresses
    ]


def nodes_without_key(peers: Iterable[Peer]) -> set[str]:
    """Nodes that have not told of a key."""
    return {peer.node_id for peer in peers if peer.wireguard is None}
