"""Tests WireGuard key rotation: a key is announced before use, nodes switch in turn, and the old key is dropped."""

from collections.abc import Callable
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from common.model import WireGuard
from worker.network.wireguard import keys
from worker.network.wireguard.keychain import KeyringStore
from worker.network.wireguard.keys import (
    ACTIVATION_DELAY,
    KEY_LIFETIME,
    OLD_ADDRESS_LIFETIME,
    ROTATION_STAGGER,
    Keyring,
)


def key_generator() -> Callable[[], bytes]:
    numbers = count(1)
    return lambda: bytes([next(numbers)] * 32)


def make_keyring(**fields: object) -> Keyring:
    return replace(Keyring(node_id="n", current=keys.make_key_pair(bytes([200] * 32)), activated_at=0.0), **fields)


def test_public_key_and_address_are_derived_from_the_private_key() -> None:
    # Test vector from RFC 7748, section 6.1.
    alice = keys.make_key_pair(bytes.fromhex("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a"))
    assert alice.public == "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo="
    address = keys.tunnel_address(alice.public)
    assert address in keys.TUNNEL_PREFIX
    assert address == keys.tunnel_address(alice.public)
    assert address != keys.tunnel_address(make_keyring().current.public)


def test_private_keys_are_clamped_and_hidden_from_repr() -> None:
    made = keys.make_key_pair(b"\xff" * 32)
    assert (made.private[0], made.private[31]) == (0xF8, 0x7F)
    shown = repr(make_keyring(current=made, next=made))
    assert made.public in shown
    assert "\\xff" not in shown


def test_key_is_announced_acknowledged_activated_and_old_one_dropped() -> None:
    make, first = key_generator(), make_keyring()
    assert keys.advance(first, KEY_LIFETIME - 1, 0, make) == first
    announced = keys.advance(first, KEY_LIFETIME, 0, make)
    assert announced.next is not None
    described = keys.public_info(announced, 51820)
    assert described == WireGuard(key=first.current.public, next_key=announced.next.public, port=51820)
    late = KEY_LIFETIME + 1000.0
    assert keys.advance(announced, late, 0, make) == announced, "the key has not been announced yet"
    assert keys.mark_announced(announced, WireGuard(key=first.current.public), late) == announced
    told = keys.mark_announced(announced, described, late)
    assert keys.next_due_time(told, 0) == late + ACTIVATION_DELAY
    assert keys.advance(told, late + ACTIVATION_DELAY - 0.1, 0, make) == told
    used = keys.advance(told, late + ACTIVATION_DELAY, 0, make)
    assert (used.current, used.next, used.activated_at) == (announced.next, None, late + ACTIVATION_DELAY)
    assert first.current.private not in (used.current.private, None)
    assert keys.own_addresses(used) == [
        keys.tunnel_address(used.current.public),
        keys.tunnel_address(first.current.public),
    ]
    assert keys.next_due_time(used, 0) == used.activated_at + OLD_ADDRESS_LIFETIME
    alone = keys.advance(used, used.activated_at + OLD_ADDRESS_LIFETIME, 0, make)
    assert keys.own_addresses(alone) == [keys.tunnel_address(used.current.public)]
    assert keys.next_due_time(alone, 0) == used.activated_at + KEY_LIFETIME


def test_simultaneous_rotations_are_staggered_by_rank() -> None:
    told = make_keyring(next=keys.make_key_pair(bytes(32)), announced_at=100.0)
    moments = [keys.next_due_time(told, rank) for rank in range(3)]
    assert moments == [
        100 + ACTIVATION_DELAY,
        100 + ACTIVATION_DELAY + ROTATION_STAGGER,
        100 + ACTIVATION_DELAY + 2 * ROTATION_STAGGER,
    ]
    assert keys.advance(told, moments[1], 2, key_generator()) == told
    assert keys.advance(told, moments[2], 2, key_generator()).current == told.next


def test_new_session_restarts_the_grace_period() -> None:
    announced = keys.add_next_key(make_keyring(), bytes(32))
    described = keys.public_info(announced, 1)
    again = keys.mark_announced(keys.mark_announced(announced, described, 1.0), described, 3.0)
    assert keys.next_due_time(again, 0) == 3.0 + ACTIVATION_DELAY


def test_rotation_request_is_applied_once() -> None:
    make = key_generator()
    first = keys.rotate(make_keyring(), 4, make)
    assert (first.next, first.rotation_count) == (None, 4), "a rotation requested before the node joined is ignored"
    asked = keys.rotate(first, 5, make)
    assert asked.next is not None
    assert keys.rotate(asked, 5, make) == asked
    assert keys.rotate(asked, 6, make).next == asked.next, "a rotation is already in progress"


def test_keys_are_created_lazily_without_losing_rotation_requests(tmp_path: Path) -> None:
    chain = KeyringStore(tmp_path / "keys", lambda: "n", lambda: None)
    chain.record_keys_sent(None)
    chain.advance(0)
    chain.rotate(3)
    assert chain.seconds_until_due(0) > KEY_LIFETIME
    assert not (tmp_path / "keys").exists()
    assert chain.ring.next is None
    chain.rotate(4)
    assert chain.ring.next is not None
