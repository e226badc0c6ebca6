"""Reads the log at one etcd revision: the current snapshot and the frames after it.

etcd retains old revisions until it is compacted, so concurrent deletes do not affect the read. If a compaction intervenes, the
read restarts at a newer revision.
"""

from __future__ import annotations

import hashlib

import msgspec

from common.errors import ShoalError, Unavailable
from manager.store.etcd.client import EtcdClient, RevisionCompacted
from manager.store.etcd.keys import EtcdKeyLayout, EtcdLogFrame, EtcdSnapshotPointer, prefix_range
from manager.store.etcd.wire import KeyValue, compare_create_revision, put_op

FORMAT_VERSION = 1
_decode_frame = msgspec.msgpack.Decoder(EtcdLogFrame).decode
_decode_pointer_json = msgspec.json.Decoder(EtcdSnapshotPointer).decode


class CommittedLogFrame(msgspec.Struct, frozen=True):
    """Holds one committed frame: its name, which identifies the proposer, its etcd revision and its entries."""

    name: bytes
    revision: int
    entries: list[bytes]

    @property
    def size(self) -> int:
        return sum(len(entry) for entry in self.entries)


class LoadedEtcdLog(msgspec.Struct, frozen=True):
    """Holds the log as of `revision`. `state` is None if there is no snapshot or the reader already has it."""

    revision: int
    epoch: int
    pointer: EtcdSnapshotPointer
    state: bytes | None
    frames: list[CommittedLogFrame]


class EtcdLogLoader:
    def __init__(self, client: EtcdClient, keys: EtcdKeyLayout) -> None:
        self._client = client
        self._keys = keys

    async def load(self, applied: int = -1) -> LoadedEtcdLog:
        """Read the whole log. Skip the snapshot if it ends at or before revision `applied`."""
        while True:
            try:
                return await self._load(applied)
            except RevisionCompacted:
                continue

    async def _load(self, applied: int) -> LoadedEtcdLog:
        response = await self._client.range(self._keys.pointer)
        if not response.kvs:
            await self._initialize_log()
            response = await self._client.range(self._keys.pointer)
        revision, pointer = response.header.revision, decode_snapshot_pointer(response.first.value)
        if pointer.seeding:
            raise Unavailable("cluster state is still migrating to etcd: wait for the migration to finish")
        state = await self._read_snapshot(pointer, revision) if pointer.id and pointer.revision > applied else None
        kvs = await self._client.read_prefix(self._keys.entries, revision)
        frames = [await self.read_frame(kv, revision) for kv in kvs if kv.mod_revision > pointer.revision]
        complete = [frame for frame in frames if frame is not None]
        if len(complete) < len(frames):
            raise ShoalError(f"log in etcd under {self._keys.log.decode()} is corrupt: parts of an entry are missing")
        return LoadedEtcdLog(
            revision, response.first.mod_revision, pointer, state, sorted(complete, key=lambda f: f.revision)
        )

    async def read_frame(self, kv: KeyValue, revision: int = 0) -> CommittedLogFrame | None:
        """Decode an entry key, reading its parts as of the given revision. Return None if the parts were deleted."""
        frame = _decode_frame(kv.value)
        epoch, name = kv.key[len(self._keys.entries) :].split(b"/", 1)
        if not frame.parts:
            return CommittedLogFrame(name, kv.mod_revision, frame.entries)
        parts = await self._client.read_prefix(self._keys.entry_parts_prefix(int(epoch, 16), name), revision)
        if len(parts) != frame.parts:
            return None
        return CommittedLogFrame(name, kv.mod_revision, [b"".join(part.value for part in parts)])

    async def _initialize_log(self) -> None:
        empty = put_op(self._keys.pointer, msgspec.json.encode(EtcdSnapshotPointer()))
        await self._client.txn([compare_create_revision(self._keys.pointer, 0)], [empty])

    async def _read_snapshot(self, pointer: EtcdSnapshotPointer, revision: int) -> bytes:
        parts = await self._client.read_prefix(prefix_range(self._keys.snapshot_prefix(pointer.id))[0], revision)
        state = b"".join(part.value for part in parts)
        if hashlib.sha256(state).hexdigest() != pointer.digest:
            raise ShoalError(
                f"snapshot in etcd under {self._keys.snapshot_prefix(pointer.id).decode()} is corrupt (found {len(parts)} "
                f"of {pointer.parts} parts): restore etcd from a backup"
            )
        return state


def decode_snapshot_pointer(value: bytes) -> EtcdSnapshotPointer:
    pointer = _decode_pointer_json(value)
    if pointer.format > FORMAT_VERSION:
        raise ShoalError(
            f"log in etcd has format {pointer.format}, but this release supports only up to {FORMAT_VERSION}: upgrade Shoal on this manager"
        )
    return pointer
