"""This node's WireGuard keys and when they change. Pure: whoever calls gives the time and the random bytes.

A key that is to come is announced first, and used once all who hear of it have heard; the old one is forgotten at that moment.
A node's address inside the tunnel follows from its key. So a node that goes over to its next key has its next address with it:
others accept both from the announcement on, and what is under way to the old address still arrives by the sessions there are.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Callable
from functools import lru_cache
from ipaddress import IPv6Address, IPv6Network

import msgspec
from msgspec.structs import replace

from common.model import WireGuard

TUNNEL_PREFIX = IPv6Network("fd53:686f:616c::/48")  # of all addresses inside tunnels
KEY_LIFETIME = 12 * 3600.0  # seconds for which a key is used
ACTIVATION_DELAY = 5.0  # seconds from its announcement to its use, at least
ROTATION_STAGGER = 2.0  # seconds between two nodes that change together: when both go over at once, their handshakes may cross and fail
OLD_ADDRESS_LIFETIME = 200.0  # seconds for which the old address is kept: longer than any WireGuard session lasts


class KeyPair(msgspec.Struct, frozen=True):
    """`private` is raw and never shown, `public` in base64."""

    private: bytes
    public: str

    def __repr__(self) -> str:
        return f"Key(public={self.public!r})"


class Keyring(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`since`: when `current` came into use; `told_at`: when `next` was announced, 0 while it is not; `previous`: the public key that
    was in use until `since`, while what was sent to it may still arrive. `asked`: how often users had asked for others when the newest
    was made, as far as that is known."""

    node_id: str
    current: KeyPair
    since: float
    next: KeyPair | None = None
    told_at: float = 0.0
    previous: str = ""
    asked: int = -1


def make_key_pair(random: bytes) -> KeyPair:
    """From 32 random bytes, some bits of which the curve gives."""
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

    private = bytes((random[0] & 0xF8, *random[1:31], random[31] & 0x7F | 0x40))
    made = X25519PrivateKey.from_private_bytes(private).public_key()
    return KeyPair(private, base64.b64encode(made.public_bytes_raw()).decode())


@lru_cache(maxsize=10_000)
def tunnel_address(public: str) -> IPv6Address:
    """The address inside the tunnel of the node with this public key."""
    rest = hashlib.blake2s(base64.b64decode(public), digest_size=10).digest()
    return IPv6Address(TUNNEL_PREFIX.network_address.packed[:6] + rest)


def public_info(ring: Keyring, port: int) -> WireGuard:
    """What others may know."""
    return WireGuard(key=ring.current.public, next_key=ring.next.public if ring.next else "", port=port)


def own_addresses(ring: Keyring) -> list[IPv6Address]:
    """The node's own, the one that it sends from first."""
    return [tunnel_address(public) for public in (ring.current.public, ring.previous) if public]


def add_next_key(ring: Keyring, private: bytes) -> Keyring:
    """A next key; the same ring where there is one already."""
    return ring if ring.next else replace(ring, next=make_key_pair(private), told_at=0.0)


def rotate(ring: Keyring, asked: int, make: Callable[[], bytes]) -> Keyring:
    """Users have asked so often by now."""
    if asked == ring.asked:
        return ring
    return replace(add_next_key(ring, make()) if ring.asked >= 0 else ring, asked=asked)


def mark_announced(ring: Keyring, description: WireGuard | None, now: float) -> Keyring:
    """The managers were sent this: with a change, and anew with every session, as an earlier one may have come to nothing."""
    if not ring.next or description is None or description.next_key != ring.next.public:
        return ring
    return replace(ring, told_at=now)


def advance(ring: Keyring, now: float, rank: int, make: Callable[[], bytes]) -> Keyring:
    """What time alone changes. `rank`: how many of the nodes that share networks with this one go over to a new key before it."""
    if ring.next and ring.told_at and now >= ring.told_at + ACTIVATION_DELAY + ROTATION_STAGGER * rank:
        ring = replace(ring, current=ring.next, since=now, next=None, told_at=0.0, previous=ring.current.public)
    if ring.previous and now >= ring.since + OLD_ADDRESS_LIFETIME:
        ring = replace(ring, previous="")
    if now >= ring.since + KEY_LIFETIME:
        ring = add_next_key(ring, make())
    return ring


def next_due_time(ring: Keyring, rank: int) -> float:
    """When `step` has something to do."""
    moments = [ring.since + KEY_LIFETIME] if not ring.next else []
    if ring.next and ring.told_at:
        moments.append(ring.told_at + ACTIVATION_DELAY + ROTATION_STAGGER * rank)
    if ring.previous:
        moments.append(ring.since + OLD_ADDRESS_LIFETIME)
    return min(moments, default=float("inf"))
