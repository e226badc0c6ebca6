"""Tests the simulation of link latency by delaying Ethernet frames."""

from examples.lab.delay import DelayQueue
from examples.lab.layout import Blueprint, HostAddress
from examples.lab.links import Faults, Link

ONE, TWO, *_ = HOSTS = Blueprint(managers=2, workers=0).hosts()


def make_frame(source: HostAddress, target: HostAddress, text: bytes) -> bytes:
    return b"".join(bytes.fromhex(host.mac.replace(":", "")) for host in (target, source)) + text


def make_delay_line(**delays: float) -> DelayQueue:
    faults = Faults()
    faults.set([Link("manager1", "manager2")], delay=delays["there"])
    faults.set([Link("manager2", "manager1")], delay=delays["back"])
    return DelayQueue(HOSTS, faults)


def test_frames_are_released_in_order_when_due() -> None:
    queue = make_delay_line(there=20, back=10)
    assert queue.next_due_time() is None
    queue.put(make_frame(ONE, TWO, b"a"), now=1.0)
    queue.put(make_frame(ONE, TWO, b"b"), now=1.0)
    queue.put(make_frame(TWO, ONE, b"c"), now=1.001)
    assert queue.pop_due(1.010) == []
    assert queue.next_due_time() == 1.011
    assert [(sent.port, sent.data[-1:], sent.priority) for sent in queue.pop_due(1.5)] == [
        ("manager1", b"c", 0x10002),
        ("manager2", b"a", 0x10001),
        ("manager2", b"b", 0x10001),
    ]
    assert queue.next_due_time() is None


def test_delay_change_applies_only_to_new_frames() -> None:
    queue = make_delay_line(there=20, back=10)
    queue.put(make_frame(ONE, TWO, b"a"), now=1.0)
    queue.set_delays(Faults())
    queue.put(make_frame(ONE, TWO, b"b"), now=1.0)
    assert [sent.data[-1:] for sent in queue.pop_due(1.0)] == [b"b"]
    assert [sent.data[-1:] for sent in queue.pop_due(1.1)] == [b"a"]


def test_frames_for_unknown_hosts_are_dropped() -> None:
    queue = make_delay_line(there=20, back=10)
    queue.put(make_frame(ONE, HostAddress("x", 9, 250), b"a"), now=1.0)
    assert queue.next_due_time() is None
