"""Implements WireGuard key rotation as a pure state machine. The caller supplies the time and the random bytes.

The next key is announced first and activated after a grace period in which other nodes learn it. The old private key is discarded
at that point. A node's in-tunnel address is derived from its key, so it changes with the key. Other nodes accept both addresses
from the announcement onward, and packets in flight to the old address still arrive over existing sessions.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Callable
from functools import lru_cache
from ipaddress import IPv6Address, IPv6Network

import msgspec
from msgspec.structs import replace

from common.clock import restart_if_future
from common.model import WireGuard

TUNNEL_PREFIX = IPv6Network("fd53:686f:616c::/48")  # contains all in-tunnel addresses
KEY_LIFETIME = 12 * 3600.0  # seconds
ACTIVATION_DELAY = 5.0  # minimum seconds between announcing and activating a key
ROTATION_STAGGER = 2.0  # seconds between nodes; simultaneous switches can make handshakes cross and fail
OLD_ADDRESS_LIFETIME = 200.0  # seconds; longer than any WireGuard session


class WireGuardKeyPair(msgspec.Struct, frozen=True):
    """Holds a raw `private` key, which is omitted from the repr, and its base64 `public` key."""

    private: bytes
    public: str

    def __repr__(self) -> str:
        return f"Key(public={self.public!r})"


class WireGuardKeyring(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Holds a node's key rotation state.

    * `activated_at` applies to `current`.
    * `announced_at` applies to `next`, and is 0 until it is announced.
    * `previous` is the former public key, kept while packets for its address may still arrive.
    * `rotation_count` is the number of user-requested rotations when the newest key was created, or -1 if unknown.
    """

    node_id: str
    current: WireGuardKeyPair
    activated_at: float = msgspec.field(name="since")
    next: WireGuardKeyPair | None = None
    announced_at: float = msgspec.field(name="told_at", default=0.0)
    previous: str = ""
    rotation_count: int = msgspec.field(name="asked", default=-1)


def make_key_pair(random: bytes) -> WireGuardKeyPair:
    """Create an X25519 key pair by clamping 32 random bytes."""
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

    private = bytes((random[0] & 0xF8, *random[1:31], random[31] & 0x7F | 0x40))
    public = X25519PrivateKey.from_private_bytes(private).public_key()
    return WireGuardKeyPair(private, base64.b64encode(public.public_bytes_raw()).decode())


@lru_cache(maxsize=10_000)
def tunnel_address_from_key(public: str) -> IPv6Address:
    """Derive a node's in-tunnel address from its public key."""
    suffix = hashlib.blake2s(base64.b64decode(public), digest_size=10).digest()
    return IPv6Address(TUNNEL_PREFIX.network_address.packed[:6] + suffix)


def wireguard_public_info(ring: WireGuardKeyring, port: int) -> WireGuard:
    return WireGuard(key=ring.current.public, next_key=ring.next.public if ring.next else "", port=port)


def own_tunnel_addresses(ring: WireGuardKeyring) -> list[IPv6Address]:
    """Return this node's in-tunnel addresses, starting with the source address."""
    return [tunnel_address_from_key(public) for public in (ring.current.public, ring.previous) if public]


def add_next_key(ring: WireGuardKeyring, private: bytes) -> WireGuardKeyring:
    return ring if ring.next else replace(ring, next=make_key_pair(private), announced_at=0.0)


def rotate_key_if_requested(ring: WireGuardKeyring, count: int, generate: Callable[[], bytes]) -> WireGuardKeyring:
    """Add a next key if `count`, the count of user-requested rotations, has changed. The first count seen is only recorded."""
    if count == ring.rotation_count:
        return ring
    return replace(add_next_key(ring, generate()) if ring.rotation_count >= 0 else ring, rotation_count=count)


def mark_next_key_announced(ring: WireGuardKeyring, description: WireGuard | None, now: float) -> WireGuardKeyring:
    """Start the grace period if `description` has the next key. A new session restarts the period, in case a report was lost."""
    if not ring.next or description is None or description.next_key != ring.next.public:
        return ring
    return replace(ring, announced_at=now)


def advance_key_rotation(
    ring: WireGuardKeyring, now: float, rank: int, generate: Callable[[], bytes]
) -> WireGuardKeyring:
    """Apply the transitions that are due at `now`. `rank` is the number of peer nodes that switch keys before this one."""
    ring = replace(
        ring,
        activated_at=restart_if_future(ring.activated_at, now),
        announced_at=restart_if_future(ring.announced_at, now),
    )
    if ring.next and ring.announced_at and now >= ring.announced_at + ACTIVATION_DELAY + ROTATION_STAGGER * rank:
        ring = replace(
            ring, current=ring.next, activated_at=now, next=None, announced_at=0.0, previous=ring.current.public
        )
    if ring.previous and now >= ring.activated_at + OLD_ADDRESS_LIFETIME:
        ring = replace(ring, previous="")
    if now >= ring.activated_at + KEY_LIFETIME:
        ring = add_next_key(ring, generate())
    return ring


def next_key_rotation_time(ring: WireGuardKeyring, rank: int) -> float:
    deadlines = [ring.activated_at + KEY_LIFETIME] if not ring.next else []
    if ring.next and ring.announced_at:
        deadlines.append(ring.announced_at + ACTIVATION_DELAY + ROTATION_STAGGER * rank)
    if ring.previous:
        deadlines.append(ring.activated_at + OLD_ADDRESS_LIFETIME)
    return min(deadlines, default=float("inf"))
