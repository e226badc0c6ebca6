"""Debounces alerts, so that receivers are notified only of persistent alerts. Callers pass in the time.

An alert resolves only after it has been inactive for the receiver's `after` delay. Faster flapping counts as one alert.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Alert, Receiver, ReceiverSpec
from common.model.receiver import HEARTBEAT
from common.protocol.checkup import ERROR, LEVELS
from manager.findings.finding import IMAGES, LOSSES, NOTICE_TOPICS, SERVICES
from manager.state.stack_policy import (
    PRODUCTION_POLICY,
    StackPolicy,
)

MAX_ALERTS_PER_RECEIVER = 200  # further alerts wait until earlier ones resolve


class AlertDebouncer:
    """Tracks when one receiver's alerts were first and last active, in seconds on a single clock, for one leadership term."""

    def __init__(self) -> None:
        self._first_seen: dict[str, float] = {}
        self._last_seen: dict[str, float] = {}
        self._expired: set[str] = set()

    def update_and_find_resolved(
        self, active: Collection[str], stored: Iterable[str], now: float, after: float
    ) -> set[str]:
        """Record the keys of the active and the stored alerts. Return those inactive for at least `after` seconds."""
        for key in active:
            if key not in self._last_seen or key in self._expired:
                self._first_seen[key] = now
            self._last_seen[key] = now
        for key in stored:
            self._last_seen.setdefault(key, now)  # may have been stored by the previous leader
            self._first_seen.setdefault(key, now)
        self._expired = {key for key, at in self._last_seen.items() if key not in active and now - at >= after}
        for key in self._expired.difference(stored):
            del self._first_seen[key], self._last_seen[key]
        return self._expired

    def age(self, key: str, now: float) -> float:
        return now - self._first_seen[key]


def debounce_alerts(
    receiver: Receiver,
    alerts: Mapping[str, Alert],
    debouncer: AlertDebouncer,
    resolution: Callable[[Alert], str],
    at: datetime,
    now: float,
    find_policy: Callable[[str], StackPolicy] = lambda _: PRODUCTION_POLICY,
) -> dict[str, Alert]:
    """Return the receiver's stored alerts, updated from the active `alerts`.

    `resolution` returns an alert's resolution message, or "" if it may not be resolved yet. `now` is on the clock of `debouncer`.
    """
    after = receiver.spec.after / SECOND
    active = {
        key: alert
        for key, alert in alerts.items()
        if is_subscribed(receiver.spec, alert, find_policy(alert.stack))
        and not _outlasts_outage(receiver.alerts.get(key), alert)
    }
    expired = debouncer.update_and_find_resolved(active, receiver.alerts, now, after)
    stored = dict(receiver.alerts)
    for key in expired & stored.keys():
        if not stored[key].resolution and (text := resolution(stored[key])):
            stored[key] = replace(stored[key], resolution=text)
            if stored[key].topic == IMAGES:  # only a list that grows is news
                del stored[key]

    counts = Counter(_find_quota(alert) for alert in stored.values())
    for key, alert in active.items():
        age = debouncer.age(key, now)
        if age < after or not _is_new_or_escalated(stored.get(key), alert):
            continue
        if key not in stored:
            if counts[_find_quota(alert)] >= MAX_ALERTS_PER_RECEIVER:
                continue
            counts[_find_quota(alert)] += 1
        stored[key] = replace(alert, since=at - timedelta(seconds=age))
    return stored


def _find_quota(alert: Alert) -> str:
    """Each topic of notices is counted separately: they can last for months, and must not keep an outage from being sent."""
    return alert.topic if alert.topic in NOTICE_TOPICS else ""


def is_subscribed(spec: ReceiverSpec, alert: Alert, policy: StackPolicy) -> bool:
    if spec.form == HEARTBEAT:
        return False
    if spec.topics and alert.topic not in spec.topics:
        return False
    return is_subscribed_to_stack(spec, alert.stack, policy)


def is_subscribed_to_stack(spec: ReceiverSpec, stack: str, policy: StackPolicy) -> bool:
    if stack in spec.stacks:
        return True
    if policy.notifies_by_default:
        return not spec.stacks
    return policy.group in spec.stacks


def _outlasts_outage(previous: Alert | None, alert: Alert) -> bool:
    """Return whether only a warning remains of a service's error. The error must resolve, or the next one is not notified."""
    if previous is None or alert.topic != SERVICES:
        return False
    return previous.level == ERROR and alert.level != ERROR


def _is_new_or_escalated(previous: Alert | None, alert: Alert) -> bool:
    if previous is None or previous.resolution:
        return previous is None
    # The text of a loss changes with a further failover, and when the lost writes become available.
    is_new_loss = alert.topic == LOSSES and previous.notified and alert.text != previous.text
    return is_new_loss or LEVELS.index(alert.level) < LEVELS.index(previous.level)


def pending_alerts(receiver: Receiver) -> dict[str, Alert]:
    """Return the alerts whose firing or resolution has not been delivered yet."""
    return {key: alert for key, alert in receiver.alerts.items() if not alert.notified or alert.resolution}


def mark_alerts_delivered(receiver: Receiver, delivered: Mapping[str, Alert]) -> Receiver:
    """Record a delivery. Alerts that resolved or escalated in the meantime remain pending."""
    stored = dict(receiver.alerts)
    for key, alert in delivered.items():
        current = stored.get(key)
        if current == alert and alert.resolution:
            del stored[key]
        elif current is not None and current.level == alert.level:
            stored[key] = replace(current, notified=True)
    return clear_delivery_error(replace(receiver, alerts=stored))


def clear_delivery_error(receiver: Receiver) -> Receiver:
    return replace(receiver, error="", failing_since=EPOCH)


def mark_delivery_failed(receiver: Receiver, error: str, at: datetime) -> Receiver:
    since = receiver.failing_since if receiver.error else at
    return replace(receiver, error=error, failing_since=since)
