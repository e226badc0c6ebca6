"""Tests alert debouncing in virtual time."""

from datetime import timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Alert, Receiver, ReceiverSpec
from common.protocol.checkup import ERROR, WARNING
from manager.controllers.notifications.debounce import (
    MAX_ALERTS_PER_RECEIVER,
    AlertDebouncer,
    debounce_alerts,
    mark_alerts_delivered,
    mark_delivery_failed,
    pending_alerts,
)

DEBOUNCE_SECONDS = 60
WEB = Alert(topic="services", subject="shop_web", stack="shop", level=WARNING, text="web is down")
NODE = Alert(topic="nodes", subject="m2", level=ERROR, text="m2 is down")


class DebounceHarness:
    """Simulates a single receiver and its debouncer."""

    def __init__(self, **spec: object) -> None:
        receiver_spec = replace(ReceiverSpec(name="ops", form="webhook", after=DEBOUNCE_SECONDS * SECOND), **spec)
        self.receiver = Receiver(id="r", spec=receiver_spec)
        self.debouncer = AlertDebouncer()
        self.now = 1000.0
        self.resolution = "over"

    def poll(self, *alerts: Alert, passed: float = 1) -> dict[str, Alert]:
        """Advance the clock by `passed` seconds with the given alerts active, and return the pending notifications."""
        self.now += passed
        active = {alert.key: alert for alert in alerts}
        at = EPOCH + timedelta(seconds=self.now)
        debounced = debounce_alerts(self.receiver, active, self.debouncer, lambda _: self.resolution, at, self.now)
        self.receiver = replace(self.receiver, alerts=debounced)
        return pending_alerts(self.receiver)

    def deliver(self) -> None:
        self.receiver = mark_alerts_delivered(self.receiver, pending_alerts(self.receiver))


def test_alert_and_resolution_are_sent_after_the_debounce_delay() -> None:
    harness = DebounceHarness()
    assert not harness.poll(WEB)
    assert not harness.poll(WEB, passed=DEBOUNCE_SECONDS - 1)
    (alert,) = harness.poll(WEB).values()
    assert alert.since == EPOCH + timedelta(seconds=1001)
    harness.deliver()
    assert not harness.poll(WEB, passed=9999)
    assert not harness.poll(passed=DEBOUNCE_SECONDS - 1), "the failure may still recur"
    assert not harness.poll(WEB)
    assert not harness.poll(passed=DEBOUNCE_SECONDS - 1)
    assert [alert.resolution for alert in harness.poll().values()] == ["over"]
    harness.deliver()
    assert harness.receiver.alerts == {}
    assert not harness.poll(WEB), "a new failure must be debounced again"
    assert harness.poll(WEB, passed=DEBOUNCE_SECONDS)


def test_flapping_failure_is_one_alert() -> None:
    harness = DebounceHarness()
    pending = [harness.poll(*([WEB] if second % 30 < 5 else [])) for second in range(DEBOUNCE_SECONDS + 5)]
    assert not any(pending[:DEBOUNCE_SECONDS])
    assert pending[-1]
    harness.deliver()
    assert not any(harness.poll(*([WEB] if second % 30 < 5 else [])) for second in range(10 * DEBOUNCE_SECONDS))


def test_brief_failure_is_not_reported() -> None:
    harness = DebounceHarness()
    harness.poll(WEB)
    assert not any(harness.poll() for _ in range(3 * DEBOUNCE_SECONDS))


def test_new_leader_neither_repeats_nor_loses_notifications() -> None:
    harness = DebounceHarness()
    harness.poll(WEB, NODE)
    harness.poll(WEB, NODE, passed=DEBOUNCE_SECONDS)
    harness.deliver()
    harness.debouncer = AlertDebouncer()
    assert not harness.poll(WEB)
    assert not harness.poll(WEB, passed=DEBOUNCE_SECONDS - 1)
    assert [*harness.poll(WEB)] == [NODE.key], "the resolution that the previous leader missed must be sent"


def test_resolution_is_delayed_until_it_is_confirmed() -> None:
    harness = DebounceHarness()
    harness.poll(WEB)
    harness.poll(WEB, passed=DEBOUNCE_SECONDS)
    harness.deliver()
    harness.resolution = ""
    assert not harness.poll(passed=9 * DEBOUNCE_SECONDS)
    harness.resolution = "over"
    assert harness.poll()


def test_alert_resolved_during_a_receiver_outage_is_still_delivered() -> None:
    harness = DebounceHarness()
    harness.poll(WEB)
    pending = harness.poll(WEB, passed=DEBOUNCE_SECONDS)
    harness.receiver = mark_delivery_failed(harness.receiver, "timed out", EPOCH + timedelta(hours=1))
    harness.receiver = mark_delivery_failed(harness.receiver, "timed out", EPOCH + timedelta(hours=2))
    assert harness.receiver.failing_since == EPOCH + timedelta(hours=1)
    harness.poll(passed=DEBOUNCE_SECONDS)
    harness.receiver = mark_alerts_delivered(harness.receiver, pending)
    assert harness.receiver.error == ""
    assert [alert.notified for alert in pending_alerts(harness.receiver).values()] == [True], (
        "only the resolution must remain pending"
    )
    harness.deliver()
    assert harness.receiver.alerts == {}


def test_alert_is_resent_when_its_severity_rises() -> None:
    harness = DebounceHarness(after=0)
    full = Alert(topic="disk", subject="m1", level=WARNING)
    assert harness.poll(full)
    harness.deliver()
    assert harness.poll(replace(full, level=ERROR))
    harness.deliver()
    assert not harness.poll(full)


def test_alerts_are_filtered_by_stack_and_topic_and_capped() -> None:
    assert [*DebounceHarness(after=0, stacks=["shop"]).poll(WEB, NODE)] == [WEB.key]
    assert [*DebounceHarness(after=0, topics=["nodes"]).poll(WEB, NODE)] == [NODE.key]
    many = [replace(WEB, subject=str(number)) for number in range(2 * MAX_ALERTS_PER_RECEIVER)]
    assert len(DebounceHarness(after=0).poll(*many)) == MAX_ALERTS_PER_RECEIVER


def test_load_notices_leave_space_for_an_outage() -> None:
    harness = DebounceHarness(after=0)
    notices = [replace(WEB, topic="load", subject=str(number)) for number in range(2 * MAX_ALERTS_PER_RECEIVER)]
    assert len(harness.poll(*notices)) == MAX_ALERTS_PER_RECEIVER
    harness.deliver()

    assert [*harness.poll(*notices, NODE)] == [NODE.key]


def test_lasting_warning_does_not_hide_the_outages_of_its_service() -> None:
    harness = DebounceHarness()
    warning = replace(WEB, text="no DNS record found")
    outage = replace(WEB, level=ERROR)
    for _ in range(2):
        harness.poll(outage)
        assert [alert.level for alert in harness.poll(outage, passed=DEBOUNCE_SECONDS).values()] == [ERROR]
        harness.deliver()
        assert not harness.poll(warning, passed=DEBOUNCE_SECONDS - 1)
        assert [alert.resolution for alert in harness.poll(warning).values()] == ["over"]
        harness.deliver()
