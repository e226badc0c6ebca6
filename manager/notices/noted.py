"""Which faults a receiver is told of: those that last. Pure: the time is given.

A fault that comes and goes within `after` seconds is one fault. It is over once it has not been there for so long.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.checkup import LEVELS
from common.model import EPOCH, SECOND, Alert, Receiver, ReceiverSpec

MAX_ALERTS_PER_RECEIVER = 200  # faults that a receiver is told of at a time: others follow when some of them are over


class AlertDebouncer:
    """What is there for one receiver, and since when, in seconds on one clock. For one leadership."""

    def __init__(self) -> None:
        self._first_seen: dict[str, float] = {}
        self._last_seen: dict[str, float] = {}
        self._expired: set[str] = set()

    def observe(self, there: Collection[str], told: Iterable[str], now: float, after: float) -> set[str]:
        """Returns those that are not there any more."""
        for key in there:
            if key not in self._last_seen or key in self._expired:
                self._first_seen[key] = now
            self._last_seen[key] = now
        for key in told:
            self._last_seen.setdefault(key, now)  # by the leader before this one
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
    """The receiver's faults by those that are there. `end` says how one ended, "" where it may not have; `now` is on the clock of
    `sight`."""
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
    """Also where it became worse."""
    return before is None or (not before.end and LEVELS.index(now.level) < LEVELS.index(before.level))


def pending_alerts(receiver: Receiver) -> dict[str, Alert]:
    """What is to be said: faults that were not told, and ends."""
    return {key: fault for key, fault in receiver.faults.items() if not fault.told or fault.end}


def mark_delivered(receiver: Receiver, said: Mapping[str, Alert]) -> Receiver:
    """After a message that said this, and arrived. Meanwhile something may have ended, or become worse."""
    known = dict(receiver.faults)
    for key, fault in said.items():
        now = known.get(key)
        if now == fault and fault.end:
            del known[key]
        elif now is not None and now.level == fault.level:
            known[key] = replace(now, told=True)
    return replace(receiver, faults=known, trouble="", failing_since=EPOCH)


def mark_delivery_failed(receiver: Receiver, trouble: str, at: datetime) -> Receiver:
    """After a message that did not arrive."""
    since = receiver.failing_since if receiver.trouble else at
    return replace(receiver, trouble=trouble, failing_since=since)
