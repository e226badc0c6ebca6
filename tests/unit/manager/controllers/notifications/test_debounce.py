"""Tests alert debouncing in virtual time."""

from datetime import timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Alert, Receiver, ReceiverSpec
from common.protocol.checkup import ERROR, WARNING
from manager.controllers.notifications.debounce import (
    MAX_ALERTS_PER_RECEIVER,
    AlertDebouncer,
    debounce_alerts,
    mark_delivered,
    mark_delivery_failed,
    pending_alerts,
)

DEBOUNCE_SECONDS = 60
WEB = Alert(topic="services", subject="shop_web", stack="shop", level=WARNING, text="web is down")
NODE = Alert(topic="nodes", subject="m2", level=ERROR, text="m2 is down")


class DebounceHarness:
    """Simulates a single receiver and its debouncer."""

    def __init__(self, **spec: object) -> None:
        made = replace(ReceiverSpec(name="ops", form="webhook", after=DEBOUNCE_SECONDS * SECOND), **spec)
        self.receiver = Receiver(id="r", spec=made)
        self.sight = AlertDebouncer()
        self.now = 1000.0
        self.ends = "over"

    def look(self, *faults: Alert, passed: float = 1) -> dict[str, Alert]:
        """Advance the clock by `passed` seconds with the given alerts active, and return the pending notifications."""
        self.now += passed
        there = {fault.key: fault for fault in faults}
        at = EPOCH + timedelta(seconds=self.now)
        known = debounce_alerts(self.receiver, there, self.sight, lambda _: self.ends, at, self.now)
        self.receiver = replace(self.receiver, alerts=known)
        return pending_alerts(self.receiver)

    def say(self) -> None:
        self.receiver = mark_delivered(self.receiver, pending_alerts(self.receiver))


def test_alert_and_resolution_are_sent_after_the_debounce_delay() -> None:
    world = DebounceHarness()
    assert not world.look(WEB)
    assert not world.look(WEB, passed=DEBOUNCE_SECONDS - 1)
    (told,) = world.look(WEB).values()
    assert told.since == EPOCH + timedelta(seconds=1001)
    world.say()
    assert not world.look(WEB, passed=9999)
    assert not world.look(passed=DEBOUNCE_SECONDS - 1), "the failure may still recur"
    assert not world.look(WEB)
    assert not world.look(passed=DEBOUNCE_SECONDS - 1)
    assert [fault.resolution for fault in world.look().values()] == ["over"]
    world.say()
    assert world.receiver.alerts == {}
    assert not world.look(WEB), "a new failure must be debounced again"
    assert world.look(WEB, passed=DEBOUNCE_SECONDS)


def test_flapping_failure_is_one_alert() -> None:
    world = DebounceHarness()
    owed = [world.look(*([WEB] if second % 30 < 5 else [])) for second in range(DEBOUNCE_SECONDS + 5)]
    assert not any(owed[:DEBOUNCE_SECONDS])
    assert owed[-1]
    world.say()
    assert not any(world.look(*([WEB] if second % 30 < 5 else [])) for second in range(10 * DEBOUNCE_SECONDS))


def test_brief_failure_is_not_reported() -> None:
    world = DebounceHarness()
    world.look(WEB)
    assert not any(world.look() for _ in range(3 * DEBOUNCE_SECONDS))


def test_new_leader_neither_repeats_nor_loses_notifications() -> None:
    world = DebounceHarness()
    world.look(WEB, NODE)
    world.look(WEB, NODE, passed=DEBOUNCE_SECONDS)
    world.say()
    world.sight = AlertDebouncer()
    assert not world.look(WEB)
    assert not world.look(WEB, passed=DEBOUNCE_SECONDS - 1)
    assert [*world.look(WEB)] == [NODE.key], "the resolution that the previous leader missed must be sent"


def test_resolution_is_delayed_until_it_is_confirmed() -> None:
    world = DebounceHarness()
    world.look(WEB)
    world.look(WEB, passed=DEBOUNCE_SECONDS)
    world.say()
    world.ends = ""
    assert not world.look(passed=9 * DEBOUNCE_SECONDS)
    world.ends = "over"
    assert world.look()


def test_alert_resolved_during_a_receiver_outage_is_still_delivered() -> None:
    world = DebounceHarness()
    world.look(WEB)
    said = world.look(WEB, passed=DEBOUNCE_SECONDS)
    world.receiver = mark_delivery_failed(world.receiver, "timed out", EPOCH + timedelta(hours=1))
    world.receiver = mark_delivery_failed(world.receiver, "timed out", EPOCH + timedelta(hours=2))
    assert world.receiver.failing_since == EPOCH + timedelta(hours=1)
    world.look(passed=DEBOUNCE_SECONDS)
    world.receiver = mark_delivered(world.receiver, said)
    assert world.receiver.error == ""
    assert [fault.notified for fault in pending_alerts(world.receiver).values()] == [True], (
        "only the resolution must remain pending"
    )
    world.say()
    assert world.receiver.alerts == {}


def test_alert_is_resent_when_its_severity_rises() -> None:
    world = DebounceHarness(after=0)
    full = Alert(topic="disk", subject="m1", level=WARNING)
    assert world.look(full)
    world.say()
    assert world.look(replace(full, level=ERROR))
    world.say()
    assert not world.look(full)


def test_alerts_are_filtered_by_stack_and_topic_and_capped() -> None:
    assert [*DebounceHarness(after=0, stacks=["shop"]).look(WEB, NODE)] == [WEB.key]
    assert [*DebounceHarness(after=0, topics=["nodes"]).look(WEB, NODE)] == [NODE.key]
    many = [replace(WEB, subject=str(number)) for number in range(2 * MAX_ALERTS_PER_RECEIVER)]
    assert len(DebounceHarness(after=0).look(*many)) == MAX_ALERTS_PER_RECEIVER
