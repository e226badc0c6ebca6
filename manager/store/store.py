"""Implements the store, which keeps in-memory tables on top of a `ConsensusLog`, accepts transactions and emits events.

`StoreStateMachine` interprets log entries, and `StateStore` turns a list of changes into a committed revision. The log provides
durability, ordering and leadership.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime

from common.errors import VersionConflict
from manager.store.audit_trail import AuditEntry, AuditTrail
from manager.store.base import Change, CommitEvent, ObjectChange, StoredObject
from manager.store.codec import (
    decode_snapshot,
    decode_transaction,
    encode_snapshot,
    encode_store_migration,
    encode_transaction,
)
from manager.store.log import ConsensusLog
from manager.store.move import StoreLogRetired, StoreMigration, StoreMoved
from manager.store.tables import ObjectTables
from manager.store.transaction import apply_transaction
from manager.store.unknown_fields import PreservedUnknownFields
from manager.store.view import LiveStoreView
from manager.store.watch import StoreWatch, StoreWatchers

Clock = Callable[[], datetime]
LatencyObserver = Callable[[float], None]


def system_clock() -> datetime:
    return datetime.now(UTC)


class StoreStateMachine:
    """Applies the log's transactions to the tables and notifies the watchers."""

    def __init__(self) -> None:
        self.tables = ObjectTables()
        self.watchers = StoreWatchers()
        self.unknown_fields = PreservedUnknownFields()
        self.audit_trail = AuditTrail()
        self.migration: tuple[int, StoreMigration] | None = None  # the migration entry and its index
        self.migrated = asyncio.Event()

    def apply(self, index: int, data: bytes) -> VersionConflict | StoreLogRetired | None:
        if self.migration is not None:
            return StoreLogRetired(self.migration[1])
        transaction = decode_transaction(data)
        if isinstance(transaction, StoreMigration):
            self._mark_migrated(index, transaction)
            return None
        try:
            event = apply_transaction(self.tables, index, transaction)
        except VersionConflict as conflict:
            return conflict
        for edit in transaction.edits:
            self.unknown_fields.capture((edit.kind, edit.id), edit.encoded, edit.object)
        self.audit_trail.expire(transaction.at)
        if transaction.record:
            self.audit_trail.add(AuditEntry(index, transaction.at, transaction.record))
        self.watchers.publish(event)
        return None

    def snapshot(self) -> Callable[[], bytes]:
        return self._capture(self.migration)

    def snapshot_for_new_log(self) -> Callable[[], bytes]:
        """Capture a snapshot without the migration marker, to seed a new log."""
        return self._capture(None)

    def _capture(self, migration: tuple[int, StoreMigration] | None) -> Callable[[], bytes]:
        revision, objects = self.tables.revision, tuple(self.tables.objects())
        unknown, trail = self.unknown_fields.copy(), self.audit_trail.all()
        return lambda: encode_snapshot(revision, objects, unknown, migration, trail)

    def restore(self, index: int, data: bytes) -> None:
        """Load a snapshot. Watchers receive the difference from the previous state as a single event."""
        revision, objects, migration, trail = decode_snapshot(data)
        self.audit_trail.restore(trail)
        self.unknown_fields = PreservedUnknownFields()
        for object, raw in objects:
            self.unknown_fields.capture((type(object), object.id), raw, object)
        changes = _diff_objects(self.tables, [object for object, _ in objects])
        for change in changes:
            self.tables.set(change.before, change.after)
        self.tables.revision = revision
        if changes:
            self.watchers.publish(CommitEvent(revision, changes))
        if migration is not None:
            self._mark_migrated(*migration)

    def _mark_migrated(self, index: int, move: StoreMigration) -> None:
        self.migration = index, move
        self.migrated.set()


def _diff_objects(tables: ObjectTables, objects: Sequence[StoredObject]) -> tuple[ObjectChange, ...]:
    by_key = {(type(o), o.id): o for o in objects}
    deleted = [ObjectChange(o, None) for o in tables.objects() if (type(o), o.id) not in by_key]
    changed = [ObjectChange(tables[kind].objects.get(id), o) for (kind, id), o in by_key.items()]
    return (*deleted, *(c for c in changed if c.before is None or c.before.version != c.object.version))


class StateStore:
    """Implements `Store` on top of any `ConsensusLog`."""

    def __init__(
        self,
        log: ConsensusLog,
        machine: StoreStateMachine,
        clock: Clock,
        observe: LatencyObserver = lambda seconds: None,
    ) -> None:
        self._log = log
        self._machine = machine
        self._clock = clock
        self._observe = observe

    def view(self) -> LiveStoreView:
        return LiveStoreView(self._machine.tables, self._clock())

    def frozen_view(self) -> LiveStoreView:
        return LiveStoreView(self._machine.tables.copy(), self._clock())

    async def commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        if not changes and not record:
            return self._machine.tables.revision
        start = time.perf_counter()
        revision = await self._log.propose(
            encode_transaction(changes, self._clock(), self._machine.unknown_fields, record), leading=leading
        )
        self._observe(time.perf_counter() - start)
        return revision

    def watch(self, kinds: Collection[type] | None = None) -> StoreWatch:
        return self._machine.watchers.watch(kinds)

    def audit_entries(self, after: int = 0) -> Sequence[AuditEntry]:
        return self._machine.audit_trail.entries_after(after)

    def capture_snapshot(self) -> tuple[int, Callable[[], bytes]]:
        """Return the current revision and a thread-safe function that encodes the state as a new log's first snapshot."""
        return self._machine.tables.revision, self._machine.snapshot_for_new_log()

    async def commit_migration(self, move: StoreMigration) -> None:
        """Commit a migration entry, after which this log rejects all changes. Raises StoreLogRetired if the store has already migrated."""
        await self._log.propose(encode_store_migration(move, self._clock()))

    async def wait_for_migration(self) -> None:
        """Wait for a migration, possibly forever, then raise StoreMoved."""
        await self._machine.migrated.wait()
        assert self._machine.migration is not None
        index, move = self._machine.migration
        raise StoreMoved(move, index, self._machine.snapshot_for_new_log())

    async def barrier(self) -> None:
        await self._log.barrier()

    async def check_available(self, timeout: float) -> None:
        await self._log.check_available(timeout)

    def is_leader(self) -> bool:
        return self._log.is_leader()

    def term(self) -> int:
        return self._log.term()

    async def confirm_leadership(self) -> int:
        return await self._log.confirm_leadership()

    async def wait_for_leadership(self, wanted: bool) -> None:
        await self._log.wait_for_leadership(wanted)


@asynccontextmanager
async def open_store(
    log: ConsensusLog, clock: Clock = system_clock, observe: LatencyObserver = lambda seconds: None
) -> AsyncIterator[StateStore]:
    """Replay `log` and yield a store on it. `observe` receives each commit's duration in seconds. Log failures propagate."""
    machine = StoreStateMachine()
    async with log.run(machine):
        yield StateStore(log, machine, clock, observe)
