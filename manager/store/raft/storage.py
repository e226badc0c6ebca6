"""Combines a member's snapshots and write-ahead log into its durable storage.

A snapshot is always durable before the log discards the entries that it covers. A crash between the two steps leaves both, and
`load` reconciles them.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from common.errors import Conflict, ShoalError
from common.fs.durable import fsync_directory, write_file_atomically
from manager.store.raft.core import (
    HardState,
    PersistedRaftState,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftReady,
    RaftSnapshot,
)
from manager.store.raft.core.types import encode_config
from manager.store.raft.damage import DAMAGED_STATE_HINT
from manager.store.raft.encryption import RaftLogKeyring
from manager.store.raft.snapshots import RaftSnapshotFiles
from manager.store.raft.wal import Wal, WalRecord


class RaftStorage:
    """Manages one Raft data directory. Call `lock_directory`, then `load`. All methods block, so call them in a thread."""

    def __init__(self, directory: Path, keys: Sequence[bytes] = ()) -> None:
        """The first of `keys` encrypts new files, and the rest decrypt older ones."""
        keyring = RaftLogKeyring(keys)
        self._directory = directory
        self._wal = Wal(directory / "wal", keyring)
        self._snapshots = RaftSnapshotFiles(directory / "snapshots", keyring)
        self._hard_state = HardState()
        self._lock_fd = -1
        self.incarnation = ""

    def lock_directory(self) -> str:
        """Lock the directory and return its incarnation. Raises Conflict if another process holds the lock.

        An empty directory gets a new incarnation. For a directory from a release without incarnations, the result is "".
        """
        self._lock_directory()
        path = self._directory / "birth"
        if path.exists():
            self.incarnation = path.read_text()
        elif not (self._directory / "snapshots").exists():
            self._create_incarnation()
        return self.incarnation

    def load(self, bootstrap: RaftMemberConfig) -> PersistedRaftState:
        """Load the durable state. Raises ShoalError if the files are corrupt.

        A new member starts with the configuration `bootstrap`, which is empty if it waits for a leader to add it.
        """
        self._snapshots.prepare_directory()
        snapshot = self._snapshots.load()
        if snapshot is None:
            snapshot = RaftSnapshot(config=bootstrap)
            self._snapshots.save(snapshot)
        entries: list[RaftEntry] = []
        for record in self._wal.read_all():
            self._hard_state = record.hard_state
            _replay(entries, record, self._directory)
        if _is_log_superseded(snapshot, entries, self._directory):
            self._wal.append(WalRecord(self._hard_state, reset=snapshot.index))
            entries = []
        fsync_directory(self._directory)
        return PersistedRaftState(
            self._hard_state, snapshot, [entry for entry in entries if entry.index > snapshot.index]
        )

    def force_new_cluster(self, persisted: PersistedRaftState, member: str, address: str) -> PersistedRaftState:
        """Make `member` the only member, under a new incarnation that its former peers do not know.

        The whole log is committed, because any entry in it may have been acknowledged.
        """
        self._create_incarnation()
        last = persisted.entries[-1].index if persisted.entries else persisted.snapshot.index
        config = RaftMemberConfig(
            frozenset([member]), addresses={member: address}, incarnations={member: self.incarnation}
        )
        hard_state = HardState(persisted.hard_state.term + 1, member, last + 1)
        entry = RaftEntry(last + 1, hard_state.term, encode_config(config), RaftEntryKind.CONFIG)
        self._wal.append(WalRecord(hard_state, [entry]))
        self._hard_state = hard_state
        return PersistedRaftState(hard_state, persisted.snapshot, [*persisted.entries, entry])

    def save(self, ready: RaftReady) -> None:
        """Write `ready` durably. Raises NoSpace with nothing written, except possibly the snapshot."""
        reset = -1
        if ready.snapshot is not None:
            self._snapshots.save(ready.snapshot)
            reset = ready.snapshot.index
        if self._wal.should_roll:
            self._wal.roll(self._hard_state)
        self._wal.append(WalRecord(ready.hard_state, ready.entries, reset, ready.cut))
        self._hard_state = ready.hard_state
        if ready.snapshot is not None:
            self._prune(ready.snapshot.index)

    def save_snapshot(self, snapshot: RaftSnapshot) -> None:
        """Write a locally taken snapshot durably. May run concurrently with `save`. Call `compact` afterward."""
        self._snapshots.save(snapshot)

    def set_snapshot_retention(self, older: int) -> None:
        """Set how many snapshots to retain in addition to the newest."""
        self._snapshots.retain_count = older

    def compact(self, index: int) -> None:
        """Delete the segments and snapshots that the durable snapshot at `index` supersedes."""
        self._wal.roll(self._hard_state)
        self._prune(index)

    def set_aside(self) -> None:
        """Rename the directory, so that the next start rejoins the group with an empty one. Only the latest copy is kept."""
        aside = self._directory.with_suffix(".superseded")
        shutil.rmtree(aside, ignore_errors=True)
        self._directory.rename(aside)
        fsync_directory(aside.parent)

    def close(self) -> None:
        self._wal.close()
        if self._lock_fd >= 0:
            os.close(self._lock_fd)
            self._lock_fd = -1

    def open_snapshot(self) -> tuple[RaftSnapshot, Iterator[bytes]]:
        return self._snapshots.open()

    @property
    def needs_rekey(self) -> bool:
        """Return whether any file uses a key other than the current one. A new snapshot would replace such files."""
        return self._wal.needs_rekey or self._snapshots.needs_rekey

    @property
    def log_bytes(self) -> int:
        return self._wal.total_bytes

    @property
    def snapshot_bytes(self) -> int:
        return self._snapshots.total_bytes

    def _create_incarnation(self) -> None:
        self.incarnation = secrets.token_hex(8)
        write_file_atomically(self._directory / "birth", self.incarnation.encode())

    def _lock_directory(self) -> None:
        self._directory.mkdir(parents=True, exist_ok=True)
        fsync_directory(self._directory.parent)
        self._lock_fd = os.open(self._directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(
                f"{self._directory} is in use by another manager: stop it, or choose another root directory"
            ) from None

    def _prune(self, index: int) -> None:
        self._wal.prune(index)
        self._snapshots.prune(index)


def _replay(entries: list[RaftEntry], record: WalRecord, directory: Path) -> None:
    if record.reset >= 0:
        entries.clear()
    if record.cut >= 0 and entries:
        del entries[max(record.cut - entries[0].index + 1, 0) :]
    if not record.entries:
        return
    first = record.entries[0].index
    keep = first - entries[0].index if entries else 0
    if keep > len(entries):
        raise ShoalError(f"Raft entries before {first} are missing from {directory}: {DAMAGED_STATE_HINT}")
    del entries[max(keep, 0) :]
    entries.extend(record.entries)


def _is_log_superseded(snapshot: RaftSnapshot, entries: list[RaftEntry], directory: Path) -> bool:
    """Return whether the log ends before `snapshot` or conflicts with it, as after a crash while installing a leader's snapshot."""
    if not entries:
        return False
    offset = snapshot.index - entries[0].index
    if offset < -1:
        raise ShoalError(f"Raft entries after {snapshot.index} are missing from {directory}: {DAMAGED_STATE_HINT}")
    return offset >= len(entries) or (offset >= 0 and entries[offset].term != snapshot.term)
