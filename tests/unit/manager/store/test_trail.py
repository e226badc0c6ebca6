"""Tests the audit trail: ordering, size limits and compatibility with managers that do not support it."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from common import limits
from common.errors import VersionConflict
from common.model import Config, ConfigSpec
from manager.state.access.audit import AuditRecord
from manager.store.audit_trail import ENTRY_OVERHEAD, MAX_EXPIRED_PER_COMMIT, WORKER_ROLE, AuditEntry, AuditTrail
from manager.store.base import DeleteObject, PutObject
from manager.store.codec import decode_snapshot, encode_snapshot, encode_transaction
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StoreStateMachine, open_store
from manager.store.unknown_fields import PreservedUnknownFields

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CONFIG = Config(id="c1", spec=ConfigSpec(name="one"))


@pytest.fixture
def small_limits() -> Iterator[None]:
    limits.configure_limits({"audit-size": 1, "audit-days": 10})
    yield
    limits.configure_limits({})


def audit_record(revision: int, size: int = 10, age: int = 0) -> AuditEntry:
    return AuditEntry(revision, NOW - timedelta(days=age), bytes(size))


def revisions(trail: AuditTrail) -> list[int]:
    return [entry.revision for entry in trail.all()]


async def test_a_record_commits_with_its_change_or_not_at_all() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        first = await store.commit([PutObject(CONFIG)], record=b"made")
        with pytest.raises(VersionConflict):
            await store.commit([PutObject(CONFIG)], record=b"made again")
        third = await store.commit([DeleteObject(store.view().find(Config, "name", "one")[0])], record=b"removed")
        assert [(entry.revision, entry.record) for entry in store.audit_entries()] == [
            (first, b"made"),
            (third, b"removed"),
        ]
        assert [entry.record for entry in store.audit_entries(first)] == [b"removed"]
        assert store.audit_entries(third) == []


async def test_trail_survives_snapshots_and_restarts() -> None:
    log = InMemoryConsensusLog(snapshot_every=2)
    async with open_store(log) as store:
        for number in range(5):
            await store.commit(
                [PutObject(Config(id=f"c{number}", spec=ConfigSpec(name=f"{number}")))], record=b"%d" % number
            )
    async with open_store(log) as store:
        assert [entry.record for entry in store.audit_entries()] == [b"0", b"1", b"2", b"3", b"4"]


def test_trail_size_is_bounded(small_limits: None) -> None:
    trail = AuditTrail()
    for number in range(1, 4000):
        trail.add(audit_record(number, 1000))
    assert len(trail.all()) == (1 << 20) // (1000 + ENTRY_OVERHEAD)
    assert revisions(trail)[-1] == 3999


def test_one_caller_cannot_evict_the_records_of_others(small_limits: None) -> None:
    """Each record starts with the caller's name and role."""

    def record_by(revision: int, *caller: str) -> AuditEntry:
        return AuditEntry(revision, NOW, msgspec.msgpack.encode([*caller, "x" * 1000]))

    trail = AuditTrail()
    trail.add(record_by(1, "anna", "admin"))
    trail.add(record_by(2, "userb", "admin"))
    for revision in range(3, 4000):
        trail.add(record_by(revision, "userb", "deploy"))
    assert revisions(trail)[:2] == [1, 2]
    assert revisions(trail)[-1] == 3999
    for revision in range(4000, 8000):
        trail.add(record_by(revision, "anna", "admin"))
    is_by_anna = [entry.record[1:6] == b"\xa4anna" for entry in trail.all()]
    assert abs(is_by_anna.count(True) - is_by_anna.count(False)) < 10
    assert revisions(trail) == sorted(revisions(trail))
    restored = AuditTrail()
    restored.restore(trail.all())
    assert restored.all() == trail.all()


@pytest.mark.parametrize("role", ["admin", WORKER_ROLE])
def test_accesses_evict_no_changes(small_limits: None, role: str) -> None:
    """An admin's script polls, or a worker invents users."""

    def add(revision: int, user: str, role: str, accessed_at: datetime | None) -> None:
        record = AuditRecord(user, role, "", "node", "x" * 1000, accessed_at=accessed_at)
        trail.add(AuditEntry(revision, NOW, msgspec.msgpack.encode(record)))

    trail = AuditTrail()
    for revision in range(1, 11):
        add(revision, "anna", "admin", None)
    for revision in range(11, 4000):
        add(revision, f"user{revision}" if role == WORKER_ROLE else "anna", role, NOW)
    assert revisions(trail)[:10] == [*range(1, 11)]
    assert 11 not in revisions(trail)


def test_old_records_expire_in_small_batches(small_limits: None) -> None:
    trail = AuditTrail()
    for number in range(25):
        trail.add(audit_record(number, age=11))
    trail.add(audit_record(25, age=9))
    trail.expire(NOW)
    assert len(trail.all()) == 26 - MAX_EXPIRED_PER_COMMIT
    for _ in range(5):
        trail.expire(NOW)
    assert revisions(trail) == [25]


def test_restoring_a_snapshot_keeps_existing_records() -> None:
    machine = StoreStateMachine()
    machine.apply(1, encode_transaction([PutObject(CONFIG)], NOW, PreservedUnknownFields(), b"made"))
    machine.restore(7, encode_snapshot(7, [CONFIG], PreservedUnknownFields()))
    assert revisions(machine.audit_trail) == [1]
    machine.restore(9, encode_snapshot(9, [CONFIG], PreservedUnknownFields(), None, [audit_record(4), audit_record(8)]))
    assert revisions(machine.audit_trail) == [1, 4, 8]


def test_earlier_release_ignores_audit_records() -> None:
    class Entry(msgspec.Struct, array_like=True):  # the format that release 0.1 decodes
        at: datetime
        changes: list[msgspec.Raw]
        move: dict[str, str] | None = None

    class Snapshot(msgspec.Struct, array_like=True):
        revision: int
        objects: list[tuple[str, msgspec.Raw]]
        left: tuple[int, dict[str, str]] | None = None

    entry = msgspec.msgpack.decode(
        encode_transaction([PutObject(CONFIG)], NOW, PreservedUnknownFields(), b"made"), type=Entry
    )
    assert (entry.at, len(entry.changes), entry.move) == (NOW, 1, None)
    data = encode_snapshot(7, [CONFIG], PreservedUnknownFields(), None, [audit_record(4)])
    snapshot = msgspec.msgpack.decode(data, type=Snapshot)
    assert (snapshot.revision, len(snapshot.objects), snapshot.left) == (7, 1, None)
    older = msgspec.msgpack.encode([snapshot.revision, snapshot.objects, None])
    assert decode_snapshot(older).trail == ()
