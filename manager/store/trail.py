"""The audit trail: who changed what, as records beside the state, in the order of the log.

A record is part of the entry that it is about, so both commit or neither does. It is no object: nothing finds it by a key, nothing but its
age and the space of all ends it, and a manager of an earlier release, which knows none, passes over it. Where space is short, the oldest
record of who takes the most of it goes: nobody can push out what others did.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from itertools import takewhile

import msgspec

from common import limits

ENTRY_OVERHEAD = 200  # bytes of memory that a record takes beside its own
MAX_EXPIRED_PER_COMMIT = 10  # records that one entry may end because of their age: a clock that jumps costs no more


class AuditEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What `record` says is not the store's business. `revision` and `at` are those of the commit."""

    revision: int
    at: datetime
    record: bytes


class _CallerKey(msgspec.Struct, frozen=True, array_like=True):
    """How each record begins."""

    user: str = ""
    role: str = ""


_decode = msgspec.msgpack.Decoder(_CallerKey).decode


class _CallerUsage:
    """The records of one asker, by their revisions; `size` in bytes."""

    def __init__(self) -> None:
        self.revisions: deque[int] = deque()
        self.size = 0


class AuditTrail:
    """The newest records, as many as the limits let stay."""

    def __init__(self) -> None:
        self._entries: OrderedDict[int, AuditEntry] = OrderedDict()
        self._usage_by_caller: defaultdict[_CallerKey, _CallerUsage] = defaultdict(_CallerUsage)
        self._size = 0
        self._max_size = limits.current_limits().audit_size << 20
        self._max_age = timedelta(days=limits.current_limits().audit_days)

    def add(self, kept: AuditEntry) -> None:
        self._entries[kept.revision] = kept
        self._usage_by_caller[_caller_key(kept)].revisions.append(kept.revision)
        self._adjust_size(kept, 1)
        while self._size > self._max_size:
            largest = max(self._usage_by_caller.values(), key=lambda part: part.size)
            self._drop(self._entries[largest.revisions[0]])

    def expire(self, now: datetime) -> None:
        for _ in range(MAX_EXPIRED_PER_COMMIT):
            oldest = next(iter(self._entries.values()), None)
            if oldest is None or now - oldest.at <= self._max_age:
                return
            self._drop(oldest)

    def entries_after(self, revision: int) -> Sequence[AuditEntry]:
        """Those of later commits, oldest first: no more work than there are."""
        return [*takewhile(lambda kept: kept.revision > revision, reversed(self._entries.values()))][::-1]

    def all(self) -> tuple[AuditEntry, ...]:
        return tuple(self._entries.values())

    def restore(self, received: Iterable[AuditEntry]) -> None:
        """What was known before stays: a manager of an earlier release gives none along with its state."""
        newer = [*received]
        older = [kept for kept in self._entries.values() if not newer or kept.revision < newer[0].revision]
        self._entries.clear()
        self._usage_by_caller.clear()
        self._size = 0
        for kept in (*older, *newer):
            self.add(kept)

    def _drop(self, oldest: AuditEntry) -> None:
        """The oldest record of its asker."""
        del self._entries[oldest.revision]
        self._usage_by_caller[_caller_key(oldest)].revisions.popleft()
        self._adjust_size(oldest, -1)

    def _adjust_size(self, kept: AuditEntry, times: int) -> None:
        size = (len(kept.record) + ENTRY_OVERHEAD) * times
        self._size += size
        asker = _caller_key(kept)
        self._usage_by_caller[asker].size += size
        if not self._usage_by_caller[asker].revisions:
            del self._usage_by_caller[asker]


def _caller_key(kept: AuditEntry) -> _CallerKey:
    try:
        return _decode(kept.record)
    except msgspec.MsgspecError:
        return _CallerKey()
