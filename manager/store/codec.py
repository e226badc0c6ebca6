"""Encodes transactions and snapshots as MessagePack for the log.

Each object is encoded separately within its change, so that it can be decoded directly into its kind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple, TypeVar

import msgspec

from common.errors import ShoalError
from common.model.kinds import stored_name
from common.protocol.cluster_backup import StoreSnapshotOutline
from manager.store.audit_trail import AuditEntry
from manager.store.base import KINDS, Change, PutObject, StoredObject
from manager.store.move import StoreMigration
from manager.store.transaction import Transaction, TransactionEdit
from manager.store.unknown_fields import PreservedUnknownFields

T = TypeVar("T")
_KINDS: dict[str, type] = {stored_name(kind): kind for kind in KINDS}
_DECODERS: dict[str, Callable[[msgspec.Raw], StoredObject]] = {
    name: msgspec.msgpack.Decoder(kind).decode for name, kind in _KINDS.items()
}


class _Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    kind: str
    id: str
    version: int
    object: msgspec.Raw  # nil for a deletion


class _Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds one log entry. Older releases ignore trailing fields that they do not know."""

    at: datetime
    changes: list[_Change]
    move: StoreMigration | None = None
    record: bytes = b""


class _Snapshot(StoreSnapshotOutline, frozen=True, array_like=True, gc=False):
    migration: tuple[int, StoreMigration] | None = None
    trail: Sequence[AuditEntry] = ()


_encode = msgspec.msgpack.Encoder().encode
_NIL = msgspec.Raw(_encode(None))
_decode_entry = msgspec.msgpack.Decoder(_Entry).decode
_decode_snapshot = msgspec.msgpack.Decoder(_Snapshot).decode


def encode_transaction(
    changes: Sequence[Change], at: datetime, unknown: PreservedUnknownFields, record: bytes = b""
) -> bytes:
    return _encode(_Entry(at, [_pack_change(change, unknown) for change in changes], record=record))


def encode_store_migration(move: StoreMigration, at: datetime) -> bytes:
    """Encode the migration entry that ends a log."""
    return _encode(_Entry(at, [], move))


def decode_transaction(data: bytes) -> Transaction | StoreMigration:
    """Decode a log entry. Raises msgspec.ValidationError if it is malformed, and ShoalError if it needs a newer release."""
    entry = _decode_entry(data)
    if entry.move is not None:
        return entry.move
    return Transaction(entry.at, tuple(_unpack_change(change) for change in entry.changes), entry.record)


def encode_snapshot(
    revision: int,
    objects: Iterable[StoredObject],
    unknown: PreservedUnknownFields,
    migration: tuple[int, StoreMigration] | None = None,
    trail: Sequence[AuditEntry] = (),
) -> bytes:
    return _encode(_Snapshot(revision, [_encode_object(object, unknown) for object in objects], migration, trail))


class StoreSnapshot(NamedTuple):
    """Holds every object at `revision` with its encoding. `migration` is the log's migration entry, if any, and its index."""

    revision: int
    objects: list[tuple[StoredObject, bytes]]
    migration: tuple[int, StoreMigration] | None
    trail: Sequence[AuditEntry]


def decode_snapshot(data: bytes) -> StoreSnapshot:
    snapshot = _decode_snapshot(data)
    objects = [(_lookup_kind(_DECODERS, kind)(raw), bytes(raw)) for kind, raw in snapshot.objects]
    return StoreSnapshot(snapshot.revision, objects, snapshot.migration, snapshot.trail)


def _encode_object(object: StoredObject, unknown: PreservedUnknownFields) -> tuple[str, msgspec.Raw]:
    kind = stored_name(type(object))
    return kind, msgspec.Raw(unknown.encode((kind, object.id), object))


def _pack_change(change: Change, unknown: PreservedUnknownFields) -> _Change:
    kind, raw = (
        _encode_object(change.object, unknown)
        if isinstance(change, PutObject)
        else (stored_name(type(change.object)), _NIL)
    )
    return _Change(kind, change.object.id, change.object.version.index, raw)


def _unpack_change(change: _Change) -> TransactionEdit:
    kind = _lookup_kind(_KINDS, change.kind)
    if change.object == _NIL:
        return TransactionEdit(kind, change.id, change.version, None)
    return TransactionEdit(kind, change.id, change.version, _DECODERS[change.kind](change.object), bytes(change.object))


def _lookup_kind(by_kind: Mapping[str, T], kind: str) -> T:
    if kind not in by_kind:
        raise ShoalError(f"cluster state contains objects of unknown kind {kind}: upgrade Shoal on this manager")
    return by_kind[kind]
