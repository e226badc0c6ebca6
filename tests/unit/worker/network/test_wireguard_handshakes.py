"""Only one of two new peers starts the first handshake."""

from math import inf

from worker.network.wireguard.config import WireGuardPeer
from worker.network.wireguard.handshakes import KEEPALIVE_DELAY, HandshakeOrder

PEER = WireGuardPeer(keepalive=25)


def test_only_the_node_with_the_smaller_key_sends_a_keepalive_immediately() -> None:
    assert HandshakeOrder().stagger({"b": PEER}, "a", 0)["b"].keepalive == 25
    assert HandshakeOrder().stagger({"a": PEER}, "b", 0)["a"].keepalive == 0


def test_delayed_keepalive_is_enabled_despite_updates_in_between() -> None:
    order = HandshakeOrder()
    order.stagger({"a": PEER}, "b", 0)
    order.record_applied(0)
    assert order.stagger(order.peers, "b", KEEPALIVE_DELAY / 2)["a"].keepalive == 0
    assert order.seconds_until_due(KEEPALIVE_DELAY) == 0
    assert order.stagger(order.peers, "b", KEEPALIVE_DELAY) == {"a": PEER}
    assert order.seconds_until_due(KEEPALIVE_DELAY) == inf


def test_removed_peer_is_not_due() -> None:
    order = HandshakeOrder()
    order.stagger({"a": PEER}, "b", 0)
    order.record_applied(0)
    assert order.stagger({}, "b", 0) == {}
    assert order.seconds_until_due(0) == inf
