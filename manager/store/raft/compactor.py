"""Takes snapshots and compacts the Raft log while the member continues to serve.

The state is captured synchronously, then encoded and written in a thread. Once the snapshot is durable, the driver loop truncates
the log.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from itertools import accumulate, takewhile

from msgspec.structs import replace

from common.errors import NoSpace
from manager.store.log import ReplicatedStateMachine
from manager.store.raft.core import RaftCore, RaftSnapshot
from manager.store.raft.storage import RaftStorage

MAX_LAG_FACTOR = 5  # slow followers can hold back up to this multiple of `every` and SNAPSHOT_LOG_BYTES
SNAPSHOT_LOG_BYTES = 64 << 20  # log size that triggers a snapshot, unless the state is larger
RETRY_TICKS = 100  # before retrying after a full disk


class RaftLogCompactor:
    """Snapshots every `every` entries and retains `keep` entries in memory. `disk` is the only thread that accesses the WAL."""

    def __init__(
        self,
        core: RaftCore,
        storage: RaftStorage,
        machine: ReplicatedStateMachine,
        disk: Executor,
        every: int,
        keep: int,
    ) -> None:
        self._core = core
        self._storage = storage
        self._machine = machine
        self._disk = disk
        self.every = every
        self._min_retained = keep
        self._running = False
        self._saved_snapshot: RaftSnapshot | None = None  # saved, but the log is not truncated yet
        self._not_before = 0

    async def start_or_finish_snapshot(
        self, group: asyncio.TaskGroup, applied: int, now: int, wake: asyncio.Event
    ) -> None:
        """Start a snapshot in `group`, or finish a saved one. The driver calls this between iterations. `now` is in ticks."""
        if self._saved_snapshot is not None:
            await self._truncate_log(self._saved_snapshot, now)
        elif self._should_snapshot(applied, now):
            self._running = True
            log = self._core.state.log
            snapshot = RaftSnapshot(
                applied, log.term(applied), self._core.state.config, term_starts=log.term_starts(applied)
            )
            group.create_task(self._save(snapshot, now, wake))

    def is_retry_pending(self, now: int) -> bool:
        return now < self._not_before

    def _should_snapshot(self, applied: int, now: int) -> bool:
        log = self._core.state.log
        # The snapshot records the configuration as of the commit index, so all committed entries must be applied first.
        settled = applied == log.commit and not self._running and now >= self._not_before
        large = self._storage.log_bytes >= max(SNAPSHOT_LOG_BYTES, self._storage.snapshot_bytes)
        threshold = 1 if large or self._storage.needs_rekey else self.every
        return settled and applied - log.snapshot.index >= threshold

    async def _save(self, snapshot: RaftSnapshot, now: int, wake: asyncio.Event) -> None:
        encode = self._machine.snapshot()

        def save() -> RaftSnapshot:
            full = replace(snapshot, data=encode())
            self._storage.save_snapshot(full)
            return snapshot

        try:
            self._saved_snapshot = await asyncio.to_thread(save)
        except NoSpace:
            self._not_before = now + RETRY_TICKS
            self._running = False
        wake.set()

    async def _truncate_log(self, snapshot: RaftSnapshot, now: int) -> None:
        self._saved_snapshot = None
        self._running = False
        if snapshot.index <= self._core.state.log.snapshot.index:
            return
        try:
            await asyncio.get_running_loop().run_in_executor(self._disk, self._storage.compact, snapshot.index)
        except NoSpace:
            self._not_before = now + RETRY_TICKS
            return
        self._core.compact(snapshot, self._entries_to_retain(snapshot))

    def _entries_to_retain(self, snapshot: RaftSnapshot) -> int:
        """Return how many entries to retain. Within limits, a leader retains enough that no active follower needs another snapshot."""
        progress = self._core.state.progress.values()
        matches = [max(peer.match, peer.pending_snapshot) for peer in progress if peer.active]
        missing = min(snapshot.index - min(matches, default=snapshot.index), MAX_LAG_FACTOR * self.every)
        return max(
            self._count_fitting_entries(snapshot.index, self._min_retained, SNAPSHOT_LOG_BYTES),
            self._count_fitting_entries(snapshot.index, missing, MAX_LAG_FACTOR * SNAPSHOT_LOG_BYTES),
        )

    def _count_fitting_entries(self, index: int, count: int, size: int) -> int:
        """Return how many entries ending at `index` fit within `count` entries and `size` bytes."""
        log = self._core.state.log
        newest = reversed(log.slice(max(index - count, log.offset) + 1, index + 1))
        sizes = accumulate(len(entry.data) for entry in newest)
        return sum(1 for _ in takewhile(lambda total: total <= size, sizes))
