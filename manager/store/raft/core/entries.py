"""Holds the uncompacted part of the Raft log in memory, and tracks how far it is stable, committed and delivered.

Indices are absolute and start at 1. This module does no I/O: `stable` is the last index that the driver reported as durable.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from manager.store.raft.core.types import RaftEntry, RaftEntryKind, RaftSnapshot

MAX_TERM_STARTS = 256


class RaftEntryLog:
    """Stores the entries after index `offset`. Earlier entries exist only in the snapshot."""

    def __init__(self, snapshot: RaftSnapshot, entries: Sequence[RaftEntry]) -> None:
        self.snapshot = _without_data(snapshot)
        self.offset = snapshot.index
        self._offset_term = snapshot.term
        self._entries = [entry for entry in entries if entry.index > snapshot.index]
        self.stable = self.last_index
        self._truncated_after = -1
        self.commit = snapshot.index
        self.delivered = snapshot.index  # last committed index included in a RaftReady

    @property
    def last_index(self) -> int:
        return self.offset + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._offset_term

    def term(self, index: int) -> int:
        """Return the term of the entry at `index`, or -1 if it is compacted or does not exist yet."""
        position = index - self.offset - 1
        if 0 <= position < len(self._entries):
            return self._entries[position].term
        return self._offset_term if position == -1 else -1

    def slice(self, start: int, end: int) -> list[RaftEntry]:
        """Return the entries in [start, end). `start` must not be compacted."""
        return self._entries[start - self.offset - 1 : end - self.offset - 1]

    def term_starts(self, index: int) -> list[RaftEntry]:
        """Return the first entries of the latest leaders, up to `index`."""
        recent = [
            entry for entry in self._entries if entry.kind is RaftEntryKind.EMPTY and entry.index > self.snapshot.index
        ]
        starts = [entry for entry in (*self.snapshot.term_starts, *recent) if entry.index <= index]
        return starts[-MAX_TERM_STARTS:]

    def unstable(self) -> list[RaftEntry]:
        return self._entries[self.stable - self.offset :]

    def batch(self, start: int, limit: int) -> list[RaftEntry]:
        """Return entries from `start` with up to `limit` bytes of data. The first entry is included regardless of its size."""
        size, end = 0, start
        for entry in self._entries[start - self.offset - 1 :]:
            size += len(entry.data)
            if size > limit and end > start:
                break
            end += 1
        return self.slice(start, end)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def append(self, entries: Sequence[RaftEntry]) -> None:
        self._entries.extend(entries)

    def merge(self, entries: Sequence[RaftEntry]) -> None:
        """Merge entries from the leader, truncating the log only at the first conflict."""
        for i, entry in enumerate(entries):
            if self.term(entry.index) != entry.term and entry.index > self.offset:
                self._truncate_from(entry.index)
                self._entries.extend(entries[i:])
                return

    def drop_uncommitted(self) -> None:
        if self.last_index > self.commit:
            self._truncate_from(self.commit + 1)
            self._truncated_after = self.commit

    def take_truncation_index(self) -> int:
        """Return and clear the index after which the on-disk log must be truncated, or -1 if nothing was dropped."""
        index, self._truncated_after = self._truncated_after, -1
        return index

    def _truncate_from(self, index: int) -> None:
        if index <= self.last_index:
            assert index > self.commit, f"leader tried to overwrite committed entry {index}"
            del self._entries[index - self.offset - 1 :]
            self.stable = min(self.stable, index - 1)

    def find_match_hint(self, index: int, term: int) -> int:
        """Return the highest index, up to `index`, at which this log may match a peer whose entry at `index` has `term`."""
        index = min(index, self.last_index)
        while index > self.offset and self.term(index) > term:
            index -= 1
        return index

    def commit_to(self, index: int) -> bool:
        """Advance the commit index and return whether it changed."""
        if index <= self.commit:
            return False
        assert index <= self.last_index, f"commit index {index} is beyond the last entry {self.last_index}"
        self.commit = index
        return True

    def stable_to(self, index: int, term: int) -> None:
        """Mark the entries up to `index` as durable, provided that the entry at `index` still has `term`."""
        if self.term(index) == term:
            self.stable = max(self.stable, index)

    def take_committed(self) -> list[RaftEntry]:
        """Return the committed, durable entries that have not been delivered yet, and mark them as delivered."""
        end = min(self.commit, self.stable)
        if end <= self.delivered:
            return []
        entries = self.slice(self.delivered + 1, end + 1)
        self.delivered = end
        return entries

    def compact(self, snapshot: RaftSnapshot, keep: int) -> None:
        """Discard the entries that the durable `snapshot` covers, except for the newest `keep`, which slow followers may need."""
        self.snapshot = _without_data(snapshot)
        cut = min(snapshot.index - keep, self.stable)
        if cut > self.offset:
            term = self.term(cut)
            del self._entries[: cut - self.offset]
            self.offset, self._offset_term = cut, term

    def restore(self, snapshot: RaftSnapshot) -> None:
        self.snapshot = _without_data(snapshot)
        self.offset, self._offset_term = snapshot.index, snapshot.term
        self._entries = []
        self.stable = self.commit = self.delivered = snapshot.index


def _without_data(snapshot: RaftSnapshot) -> RaftSnapshot:
    """Drop the snapshot's data to save memory."""
    return replace(snapshot, data=b"")
