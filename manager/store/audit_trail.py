"""Stores the audit trail: records of which user changed what, in log order.

A record is part of the log entry that it describes, so the two commit atomically. Records are not stored objects: they have no
index, they expire only by age or total size, and older releases ignore them. At the size limit, the oldest record of the user
with the largest share is evicted, so one user cannot flush out the records of others. A user's accesses, such as `exec`, are a
share of their own, so a script that polls cannot flush out that user's changes either.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from itertools import takewhile
from typing import NamedTuple

import msgspec

from common import limits
from common.clock import is_in_future

WORKER_ROLE = "worker"  # of the users that a worker reports; they are one share, because it could invent any number
ENTRY_OVERHEAD = 200  # bytes of memory per record, on top of its payload
MAX_EXPIRED_PER_COMMIT = 10  # limits the loss if the clock jumps forward


class AuditEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds an opaque audit `record` with the revision and time of its commit."""

    revision: int
    at: datetime
    record: bytes


class _RecordOrigin(msgspec.Struct, frozen=True, array_like=True):
    """Decodes the fields of an AuditRecord that determine its share."""

    user: str = ""
    role: str = ""
    address: object = None
    node: object = None
    action: object = None
    objects: msgspec.Raw = msgspec.Raw()
    omitted: object = None
    host: object = None
    accessed_at: object = None


class _CallerKey(NamedTuple):
    user: str = ""
    role: str = ""
    is_access: bool = False


_decode = msgspec.msgpack.Decoder(_RecordOrigin).decode


class _CallerUsage:
    def __init__(self) -> None:
        self.revisions: deque[int] = deque()
        self.size = 0


class AuditTrail:
    """Retains the newest audit entries within the configured size and age limits."""

    def __init__(self) -> None:
        self._entries: OrderedDict[int, AuditEntry] = OrderedDict()
        self._usage_by_caller: defaultdict[_CallerKey, _CallerUsage] = defaultdict(_CallerUsage)
        self._size = 0
        self._first_credible: AuditEntry | None = None  # cached, to keep the work per commit constant
        self._max_size = limits.current_limits().audit_size << 20
        self._max_age = timedelta(days=limits.current_limits().audit_days)

    def add(self, entry: AuditEntry) -> None:
        self._entries[entry.revision] = entry
        self._usage_by_caller[_caller_key(entry)].revisions.append(entry.revision)
        self._adjust_size(entry, 1)
        while self._size > self._max_size:
            largest = max(self._usage_by_caller.values(), key=lambda usage: usage.size)
            self._drop(self._entries[largest.revisions[0]])

    def expire(self, now: datetime) -> None:
        for _ in range(MAX_EXPIRED_PER_COMMIT):
            oldest = next(iter(self._entries.values()), None)
            if oldest is None or now - self._credible_time(oldest, now) <= self._max_age:
                return
            self._drop(oldest)

    def _credible_time(self, oldest: AuditEntry, now: datetime) -> datetime:
        """Return the oldest entry's time. If that lies in the future, use the time of the first correctly dated entry after it."""
        if not is_in_future(oldest.at, now):
            return oldest.at
        newest = next(reversed(self._entries.values()))
        if is_in_future(newest.at, now):
            return now
        if self._first_credible is None or self._first_credible.revision <= oldest.revision:
            self._first_credible = next(entry for entry in self._entries.values() if not is_in_future(entry.at, now))
        return self._first_credible.at

    def entries_after(self, revision: int) -> Sequence[AuditEntry]:
        """Return the entries after `revision`, oldest first, in time proportional to their number."""
        return [*takewhile(lambda entry: entry.revision > revision, reversed(self._entries.values()))][::-1]

    def all(self) -> tuple[AuditEntry, ...]:
        return tuple(self._entries.values())

    def restore(self, entries: Iterable[AuditEntry]) -> None:
        """Load entries from a snapshot. Older local entries are retained, because snapshots from earlier releases contain none."""
        newer = [*entries]
        older = [entry for entry in self._entries.values() if not newer or entry.revision < newer[0].revision]
        self._entries.clear()
        self._usage_by_caller.clear()
        self._size = 0
        for entry in (*older, *newer):
            self.add(entry)

    def _drop(self, oldest: AuditEntry) -> None:
        """Remove an entry, which must be the oldest entry of the user who made it."""
        del self._entries[oldest.revision]
        self._usage_by_caller[_caller_key(oldest)].revisions.popleft()
        self._adjust_size(oldest, -1)

    def _adjust_size(self, entry: AuditEntry, sign: int) -> None:
        size = (len(entry.record) + ENTRY_OVERHEAD) * sign
        self._size += size
        key = _caller_key(entry)
        self._usage_by_caller[key].size += size
        if not self._usage_by_caller[key].revisions:
            del self._usage_by_caller[key]


def _caller_key(entry: AuditEntry) -> _CallerKey:
    try:
        origin = _decode(entry.record)
    except msgspec.MsgspecError:
        return _CallerKey()
    user = str(origin.node) if origin.role == WORKER_ROLE else origin.user
    return _CallerKey(user, origin.role, is_access=origin.accessed_at is not None)
