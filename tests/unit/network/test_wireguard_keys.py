"""When a node's keys change: announced before use, in turn, forgotten after."""

from collections.abc import Callable
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from common.model import WireGuard
from worker.network.wireguard import keys
from worker.network.wireguard.keychain import Keychain
from worker.network.wireguard.keys import FAREWELL, GRACE, PERIOD, SLOT, Keyring


def maker() -> Callable[[], bytes]:
    numbers = count(1)
    return lambda: bytes([next(numbers)] * 32)


def ring(**fields: object) -> Keyring:
    return replace(Keyring(node_id="n", current=keys.key(bytes([200] * 32)), since=0.0), **fields)


def test_a_public_key_and_an_address_follow_from_the_private_key() -> None:
    # Of RFC 7748, section 6.1
    alice = keys.key(bytes.fromhex("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a"))
    assert alice.public == "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo="
    address = keys.address(alice.public)
    assert address in keys.PREFIX
    assert address == keys.address(alice.public)
    assert address != keys.address(ring().current.public)


def test_private_keys_are_as_the_kernel_keeps_them_and_never_shown() -> None:
    made = keys.key(b"\xff" * 32)
    assert (made.private[0], made.private[31]) == (0xF8, 0x7F)
    shown = repr(ring(current=made, next=made))
    assert made.public in shown
    assert "\\xff" not in shown


def test_a_key_is_announced_told_used_and_the_old_one_forgotten() -> None:
    make, first = maker(), ring()
    assert keys.step(first, PERIOD - 1, 0, make) == first
    announced = keys.step(first, PERIOD, 0, make)
    assert announced.next is not None
    described = keys.described(announced, 51820)
    assert described == WireGuard(key=first.current.public, next_key=announced.next.public, port=51820)
    late = PERIOD + 1000.0
    assert keys.step(announced, late, 0, make) == announced, "nobody has heard of it yet"
    assert keys.told(announced, WireGuard(key=first.current.public), late) == announced
    told = keys.told(announced, described, late)
    assert keys.due(told, 0) == late + GRACE
    assert keys.step(told, late + GRACE - 0.1, 0, make) == told
    used = keys.step(told, late + GRACE, 0, make)
    assert (used.current, used.next, used.since) == (announced.next, None, late + GRACE)
    assert first.current.private not in (used.current.private, None)
    assert keys.addresses(used) == [keys.address(used.current.public), keys.address(first.current.public)]
    assert keys.due(used, 0) == used.since + FAREWELL
    alone = keys.step(used, used.since + FAREWELL, 0, make)
    assert keys.addresses(alone) == [keys.address(used.current.public)]
    assert keys.due(alone, 0) == used.since + PERIOD


def test_nodes_that_change_together_do_so_in_turn() -> None:
    told = ring(next=keys.key(bytes(32)), told_at=100.0)
    moments = [keys.due(told, rank) for rank in range(3)]
    assert moments == [100 + GRACE, 100 + GRACE + SLOT, 100 + GRACE + 2 * SLOT]
    assert keys.step(told, moments[1], 2, maker()) == told
    assert keys.step(told, moments[2], 2, maker()).current == told.next


def test_a_new_session_begins_the_wait_anew() -> None:
    announced = keys.announce(ring(), bytes(32))
    described = keys.described(announced, 1)
    again = keys.told(keys.told(announced, described, 1.0), described, 3.0)
    assert keys.due(again, 0) == 3.0 + GRACE


def test_users_ask_for_new_keys_and_get_them_once() -> None:
    make = maker()
    first = keys.rotate(ring(), 4, make)
    assert (first.next, first.asked) == (None, 4), "what was asked before this node was there is no news"
    asked = keys.rotate(first, 5, make)
    assert asked.next is not None
    assert keys.rotate(asked, 5, make) == asked
    assert keys.rotate(asked, 6, make).next == asked.next, "one is on its way"


def test_no_key_is_made_before_one_is_needed_and_no_wish_for_another_is_lost(tmp_path: Path) -> None:
    chain = Keychain(tmp_path / "keys", lambda: "n", lambda: None)
    chain.told(None)
    chain.step(0)
    chain.rotate(3)
    assert chain.wait(0) > PERIOD
    assert not (tmp_path / "keys").exists()
    assert chain.ring.next is None
    chain.rotate(4)
    assert chain.ring.next is not None
