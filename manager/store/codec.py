"""Encodes transactions and snapshots as MessagePack for the log.

Each object follows the name of its kind and is first read as raw bytes, so that it can be decoded directly into that kind.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from io import BytesIO
from typing import Any, NamedTuple, TypeVar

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
_KIND_NAMES: dict[type, str] = {kind: stored_name(kind) for kind in KINDS}
_KINDS: dict[str, type] = {name: kind for kind, name in _KIND_NAMES.items()}
_DECODERS: dict[str, Callable[[msgspec.Raw], StoredObject]] = {
    name: msgspec.msgpack.Decoder(kind).decode for name, kind in _KINDS.items()
}


class _Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    kind: str
    id: str
    version: int
    object: msgspec.Raw  # nil for a deletion


class _Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds one log entry. A release ignores trailing fields that it does not know."""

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
    return Transaction(entry.at, tuple(map(_unpack_change, entry.changes)), entry.record)


def encode_snapshot(
    revision: int,
    objects: Collection[StoredObject],
    unknown: PreservedUnknownFields,
    migration: tuple[int, StoreMigration] | None = None,
    trail: Sequence[AuditEntry] = (),
) -> bytes:
    """Encode a `_Snapshot`.

    Objects are appended to the result one at a time. A list of their encodings would more than double the peak memory, and a
    single call to the encoder would hold the GIL until it is done.
    """
    buffer = BytesIO()
    buffer.write(_array_header(len(_Snapshot.__struct_fields__)) + _encode(revision) + _array_header(len(objects)))
    for object in objects:
        kind = type(object)
        buffer.write(_encode((_KIND_NAMES[kind], unknown.restore((kind, object.id), object))))
    buffer.write(_encode(migration) + _encode(trail))
    return buffer.getvalue()


def _array_header(length: int) -> bytes:
    return _encode([None] * length).removesuffix(bytes(_NIL) * length)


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


def _pack_change(change: Change, unknown: PreservedUnknownFields) -> _Change:
    object, kind = change.object, type(change.object)
    # The encoder writes a value and its raw encoding identically, so the whole entry takes one call.
    value: Any = unknown.restore((kind, object.id), object) if isinstance(change, PutObject) else None
    return _Change(_KIND_NAMES[kind], object.id, object.version.index, value)


def _unpack_change(change: _Change) -> TransactionEdit:
    kind = _lookup_kind(_KINDS, change.kind)
    if change.object == _NIL:
        return TransactionEdit(kind, change.id, change.version, None)
    return TransactionEdit(kind, change.id, change.version, _DECODERS[change.kind](change.object), bytes(change.object))


def _lookup_kind(by_kind: Mapping[str, T], kind: str) -> T:
    if kind not in by_kind:
        raise ShoalError(f"cluster state contains objects of unknown kind {kind}: upgrade Shoal on this manager")
    return by_kind[kind]
