"""Defines the layout and the values of one cluster's keys in etcd.

    PREFIX:log/entry/EPOCH/NAME    one frame of entries, written once by one txn
    PREFIX:log/snapshot            the pointer to the current snapshot
    PREFIX:head                    written with every frame, so it has the newest frame's mod_revision
    PREFIX:parts/EPOCH/NAME/N      parts of an entry that is too large for one txn
    PREFIX:snapshots/ID/N          parts of a snapshot
    PREFIX:election/LEASE          one key per candidate; the oldest is the leader
    PREFIX:members/NODE            the address of each manager

A prefix cannot contain a colon, so the key ranges of different clusters never overlap. The epoch is the pointer's mod_revision as
16 hex digits, so the keys of one epoch form a contiguous range.
"""

from __future__ import annotations

import msgspec

from manager.store.etcd.wire import prefix_end


class EtcdSnapshotPointer(msgspec.Struct, frozen=True, kw_only=True):
    """Points to the snapshot that covers all entries up to `index`, the last of which was written at `revision`.
    `previous` is the preceding epoch, whose frames still exist. An empty `id` means that there is no snapshot. `origin` is the token
    of the migration that seeded this log, and `seeding` is true until that migration has written the state.
    """

    index: int = 0
    revision: int = 0
    previous: int = 0
    id: str = ""
    parts: int = 0
    digest: str = ""  # sha256 of the whole snapshot
    origin: str = ""
    seeding: bool = msgspec.field(name="arriving", default=False)
    format: int = 1


class EtcdLogFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds the value of an entry key: a batch of entries, or the number of `parts` into which one large entry was split."""

    entries: list[bytes]
    parts: int = 0


class EtcdKeyLayout:
    def __init__(self, prefix: str) -> None:
        base = prefix.rstrip("/").encode()
        self.all = base + b":"
        self.log = base + b":log/"
        self.entries = base + b":log/entry/"
        self.pointer = base + b":log/snapshot"
        self.head = base + b":head"
        self.parts = base + b":parts/"
        self.snapshots = base + b":snapshots/"
        self.election = base + b":election/"
        self.members = base + b":members/"

    def epoch_prefix(self, prefix: bytes, epoch: int) -> bytes:
        """Return the key prefix of `epoch` under `entries` or `parts`."""
        return prefix + b"%016x/" % epoch

    def entry_key(self, epoch: int, name: bytes) -> bytes:
        return self.epoch_prefix(self.entries, epoch) + name

    def entry_parts_prefix(self, epoch: int, name: bytes) -> bytes:
        return self.epoch_prefix(self.parts, epoch) + name + b"/"

    def snapshot_prefix(self, id: str) -> bytes:
        return self.snapshots + id.encode() + b"/"


def split_into_parts(data: bytes, size: int) -> list[bytes]:
    return [data[offset : offset + size] for offset in range(0, len(data), size)]


def etcd_part_key(prefix: bytes, number: int) -> bytes:
    return prefix + b"%08d" % number


def prefix_range(prefix: bytes) -> tuple[bytes, bytes]:
    return prefix, prefix_end(prefix)
