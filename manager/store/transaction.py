"""Applies a transaction atomically to the tables, checking versions and name uniqueness in log order.

Execution is deterministic, so every replica reaches the same result.
"""

from __future__ import annotations

from datetime import datetime
from functools import lru_cache
from sys import intern

import msgspec
from msgspec.structs import replace

from common.errors import VersionConflict
from common.model import EPOCH, Service, Task, Version
from common.model.kinds import kind_noun
from manager.store.base import CommitEvent, ObjectChange, StoredObject
from manager.store.indices import object_name
from manager.store.tables import ObjectTables


class TransactionEdit(msgspec.Struct, frozen=True, gc=False):
    """Holds one decoded change. `object` is None for a deletion, and `encoded` is its original encoding.
    `version` is the version that the writer read, or 0 for a new object.
    """

    kind: type
    id: str
    version: int
    object: StoredObject | None
    encoded: bytes = b""


class Transaction(msgspec.Struct, frozen=True, gc=False):
    """Holds one decoded log entry. `record` is the audit record, or b"" if there is none.

    `at` is the proposer's time, which every replica uses for `created_at` and `updated_at`.
    """

    at: datetime
    edits: tuple[TransactionEdit, ...]
    record: bytes = b""


def apply_transaction(tables: ObjectTables, index: int, transaction: Transaction) -> CommitEvent:
    """Apply the transaction at revision `index` and return its event. Raises VersionConflict with nothing changed."""
    applied: list[ObjectChange] = []
    version = Version(index=index)
    try:
        for edit in transaction.edits:
            change = _apply_edit(tables, version, transaction.at, edit)
            applied.append(change)
    except VersionConflict:
        for change in reversed(applied):
            tables.set(change.after, change.before)
        raise
    tables.revision = index
    return CommitEvent(index, tuple(applied))


def _apply_edit(tables: ObjectTables, version: Version, at: datetime, edit: TransactionEdit) -> ObjectChange:
    table = tables[edit.kind]
    before = table.objects.get(edit.id)
    is_missing = before is None and edit.object is None  # a deletion requires an existing object
    if is_missing or edit.version != (0 if before is None else before.version.index):
        raise _version_conflict(before, edit)
    after = _stamp(edit.object, before, version, at) if edit.object is not None else None
    if after is not None and table.is_name_taken(after):
        raise _name_conflict(after)
    table.set(before, after)
    return ObjectChange(before, after)


def _version_conflict(before: StoredObject | None, edit: TransactionEdit) -> VersionConflict:
    kind = kind_noun(edit.kind)
    state = "no longer exists" if before is None else f"is at version {before.version.index}"
    return VersionConflict(
        f"update out of sequence: {kind} {edit.id} {state}, but the change is based on version {edit.version}: reload it and retry",
        (kind, edit.id),
    )


def _name_conflict(object: StoredObject) -> VersionConflict:
    kind, name = kind_noun(type(object)), object_name(object)
    return VersionConflict(f"name conflicts with an existing object: {kind} {name} already exists", (kind, name))


def _stamp(object: StoredObject, before: StoredObject | None, version: Version, at: datetime) -> StoredObject:
    """Set the object's version and timestamps, and share equal values with other objects."""
    created_at = at if before is None else before.created_at
    if created_at > at and EPOCH < object.created_at < created_at:
        created_at = object.created_at  # corrected by manager/loops/cluster/clock_repair.py
    if isinstance(object, Task):
        # Decoding creates new strings, while indices and sessions still hold those of the task's earlier versions.
        known = before if isinstance(before, Task) and before.name == object.name else object
        return replace(
            object,
            id=known.id,
            name=known.name,
            service_id=intern(object.service_id),
            node_id=intern(object.node_id),
            spec_version=_shared_version(object.spec_version.index),
            version=version,
            created_at=created_at,
            updated_at=at,
        )
    if isinstance(object, Service) and isinstance(before, Service) and object.spec == before.spec:
        object = replace(object, spec=before.spec)  # a dozen indices compare the specs, which is instant for one object
    return replace(object, version=version, created_at=created_at, updated_at=at)


@lru_cache(maxsize=1024)
def _shared_version(index: int) -> Version:
    return Version(index=index)
