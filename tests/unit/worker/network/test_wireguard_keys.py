"""Tests WireGuard key rotation: a key is announced before use, nodes switch in turn, and the old key is dropped."""

from collections.abc import Callable
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from common.model import WireGuard
from worker.network.wireguard import keys
from worker.network.wireguard.keychain import WireGuardKeyringStore
from worker.network.wireguard.keys import (
    ACTIVATION_DELAY,
    KEY_LIFETIME,
    OLD_ADDRESS_LIFETIME,
    ROTATION_STAGGER,
    WireGuardKeyring,
)


def key_generator() -> Callable[[], bytes]:
    numbers = count(1)
    return lambda: bytes([next(numbers)] * 32)


def make_keyring(**fields: object) -> WireGuardKeyring:
    return replace(
        WireGuardKeyring(node_id="n", current=keys.make_key_pair(bytes([200] * 32)), activated_at=0.0), **fields
    )


def test_public_key_and_address_are_derived_from_the_private_key() -> None:
    # Test vector from RFC 7748, section 6.1.
    alice = keys.make_key_pair(bytes.fromhex("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a"))
    assert alice.public == "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo="
    address = keys.tunnel_address_from_key(alice.public)
    assert address in keys.TUNNEL_PREFIX
    assert address == keys.tunnel_address_from_key(alice.public)
    assert address != keys.tunnel_address_from_key(make_keyring().current.public)


def test_private_keys_are_clamped_and_hidden_from_repr() -> None:
    pair = keys.make_key_pair(b"\xff" * 32)
    assert (pair.private[0], pair.private[31]) == (0xF8, 0x7F)
    text = repr(make_keyring(current=pair, next=pair))
    assert pair.public in text
    assert "\\xff" not in text


def test_key_is_announced_acknowledged_activated_and_old_one_dropped() -> None:
    generate, first = key_generator(), make_keyring()
    assert keys.advance_key_rotation(first, KEY_LIFETIME - 1, 0, generate) == first
    announced = keys.advance_key_rotation(first, KEY_LIFETIME, 0, generate)
    assert announced.next is not None
    info = keys.wireguard_public_info(announced, 51820)
    assert info == WireGuard(key=first.current.public, next_key=announced.next.public, port=51820)
    late = KEY_LIFETIME + 1000.0
    assert keys.advance_key_rotation(announced, late, 0, generate) == announced, "the key has not been announced yet"
    assert keys.mark_next_key_announced(announced, WireGuard(key=first.current.public), late) == announced
    acknowledged = keys.mark_next_key_announced(announced, info, late)
    assert keys.next_key_rotation_time(acknowledged, 0) == late + ACTIVATION_DELAY
    assert keys.advance_key_rotation(acknowledged, late + ACTIVATION_DELAY - 0.1, 0, generate) == acknowledged
    activated = keys.advance_key_rotation(acknowledged, late + ACTIVATION_DELAY, 0, generate)
    assert (activated.current, activated.next, activated.activated_at) == (
        announced.next,
        None,
        late + ACTIVATION_DELAY,
    )
    assert first.current.private not in (activated.current.private, None)
    assert keys.own_tunnel_addresses(activated) == [
        keys.tunnel_address_from_key(activated.current.public),
        keys.tunnel_address_from_key(first.current.public),
    ]
    assert keys.next_key_rotation_time(activated, 0) == activated.activated_at + OLD_ADDRESS_LIFETIME
    settled = keys.advance_key_rotation(activated, activated.activated_at + OLD_ADDRESS_LIFETIME, 0, generate)
    assert keys.own_tunnel_addresses(settled) == [keys.tunnel_address_from_key(activated.current.public)]
    assert keys.next_key_rotation_time(settled, 0) == activated.activated_at + KEY_LIFETIME


def test_simultaneous_rotations_are_staggered_by_rank() -> None:
    acknowledged = make_keyring(next=keys.make_key_pair(bytes(32)), announced_at=100.0)
    due_times = [keys.next_key_rotation_time(acknowledged, rank) for rank in range(3)]
    assert due_times == [
        100 + ACTIVATION_DELAY,
        100 + ACTIVATION_DELAY + ROTATION_STAGGER,
        100 + ACTIVATION_DELAY + 2 * ROTATION_STAGGER,
    ]
    assert keys.advance_key_rotation(acknowledged, due_times[1], 2, key_generator()) == acknowledged
    assert keys.advance_key_rotation(acknowledged, due_times[2], 2, key_generator()).current == acknowledged.next


def test_new_session_restarts_the_grace_period() -> None:
    announced = keys.add_next_key(make_keyring(), bytes(32))
    info = keys.wireguard_public_info(announced, 1)
    reannounced = keys.mark_next_key_announced(keys.mark_next_key_announced(announced, info, 1.0), info, 3.0)
    assert keys.next_key_rotation_time(reannounced, 0) == 3.0 + ACTIVATION_DELAY


def test_rotation_request_is_applied_once() -> None:
    generate = key_generator()
    first = keys.rotate_key_if_requested(make_keyring(), 4, generate)
    assert (first.next, first.rotation_count) == (None, 4), "a rotation requested before the node joined is ignored"
    rotating = keys.rotate_key_if_requested(first, 5, generate)
    assert rotating.next is not None
    assert keys.rotate_key_if_requested(rotating, 5, generate) == rotating
    assert keys.rotate_key_if_requested(rotating, 6, generate).next == rotating.next, (
        "a rotation is already in progress"
    )


def test_keys_are_created_lazily_without_losing_rotation_requests(tmp_path: Path) -> None:
    store = WireGuardKeyringStore(tmp_path / "keys", lambda: "n", lambda: None)
    store.record_keys_sent(None)
    store.advance_rotation(0)
    store.rotate(3)
    assert store.seconds_until_due(0) > KEY_LIFETIME
    assert not (tmp_path / "keys").exists()
    assert store.ring.next is None
    store.rotate(4)
    assert store.ring.next is not None
