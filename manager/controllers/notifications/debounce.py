"""Debounces alerts, so that receivers are notified only of persistent ones. Callers pass in the time.

An alert that flaps within the receiver's `after` delay counts as one alert. It resolves after being inactive for that long.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Alert, Receiver, ReceiverSpec
from common.protocol.checkup import LEVELS

MAX_ALERTS_PER_RECEIVER = 200  # further alerts are added as these resolve


class AlertDebouncer:
    """Tracks when one receiver's alerts were first and last active, in seconds on a single clock, for one leadership term."""

    def __init__(self) -> None:
        self._first_seen: dict[str, float] = {}
        self._last_seen: dict[str, float] = {}
        self._expired: set[str] = set()

    def observe(self, there: Collection[str], told: Iterable[str], now: float, after: float) -> set[str]:
        """Record the active alerts (`there`) and the stored ones (`told`). Return those inactive for at least `after` seconds."""
        for key in there:
            if key not in self._last_seen or key in self._expired:
                self._first_seen[key] = now
            self._last_seen[key] = now
        for key in told:
            self._last_seen.setdefault(key, now)  # may have been stored by the previous leader
            self._first_seen.setdefault(key, now)
        self._expired = {key for key, at in self._last_seen.items() if key not in there and now - at >= after}
        for key in self._expired.difference(told):
            del self._first_seen[key], self._last_seen[key]
        return self._expired

    def age(self, key: str, now: float) -> float:
        return now - self._first_seen[key]


def debounce_alerts(
    receiver: Receiver,
    faults: Mapping[str, Alert],
    sight: AlertDebouncer,
    end: Callable[[Alert], str],
    at: datetime,
    now: float,
) -> dict[str, Alert]:
    """Return the receiver's stored alerts, updated from the active `faults`.

    `end` returns an alert's resolution message, or "" if it may not be resolved yet. `now` is on the clock of `sight`.
    """
    after = receiver.spec.after / SECOND
    there = {key: fault for key, fault in faults.items() if _is_subscribed(receiver.spec, fault)}
    gone = sight.observe(there, receiver.faults, now, after)
    known = dict(receiver.faults)
    for key in gone & known.keys():
        if not known[key].end and (text := end(known[key])):
            known[key] = replace(known[key], end=text)
    for key, fault in there.items():
        age = sight.age(key, now)
        if (
            age >= after
            and _is_new_or_escalated(known.get(key), fault)
            and (key in known or len(known) < MAX_ALERTS_PER_RECEIVER)
        ):
            known[key] = replace(fault, since=at - timedelta(seconds=age))
    return known


def _is_subscribed(spec: ReceiverSpec, fault: Alert) -> bool:
    return (not spec.topics or fault.topic in spec.topics) and (not spec.stacks or fault.stack in spec.stacks)


def _is_new_or_escalated(before: Alert | None, now: Alert) -> bool:
    """Return whether the alert is new or has become more severe."""
    return before is None or (not before.end and LEVELS.index(now.level) < LEVELS.index(before.level))


def pending_alerts(receiver: Receiver) -> dict[str, Alert]:
    """Return the alerts whose firing or resolution has not been delivered yet."""
    return {key: fault for key, fault in receiver.faults.items() if not fault.told or fault.end}


def mark_delivered(receiver: Receiver, said: Mapping[str, Alert]) -> Receiver:
    """Record that the alerts in `said` were delivered. Those that resolved or escalated during delivery remain pending."""
    known = dict(receiver.faults)
    for key, fault in said.items():
        now = known.get(key)
        if now == fault and fault.end:
            del known[key]
        elif now is not None and now.level == fault.level:
            known[key] = replace(now, told=True)
    return replace(receiver, faults=known, trouble="", failing_since=EPOCH)


def mark_delivery_failed(receiver: Receiver, trouble: str, at: datetime) -> Receiver:
    """Record a failed delivery."""
    since = receiver.failing_since if receiver.trouble else at
    return replace(receiver, trouble=trouble, failing_since=since)
