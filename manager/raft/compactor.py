"""When to take a snapshot, and cutting the log behind it, while the member goes on serving.

The state is captured at once, encoded and written by a thread; only then is the log cut, in the driver's own turn.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from itertools import accumulate, takewhile

from common.errors import NoSpace
from manager.raft.core import Core, Snapshot
from manager.raft.storage import Storage
from manager.store.log import Machine

MAX_LAG_FACTOR = 5  # times `every` or SIZE: how many entries stay at most for followers that are behind
SNAPSHOT_LOG_BYTES = 64 << 20  # bytes of the log that are worth a snapshot, too, unless the state is larger
RETRY_TICKS = 100  # ticks before another try after the disk was full


class Compactor:
    """`every` and `keep` in entries; `disk` is the thread that alone touches the write-ahead log."""

    def __init__(self, core: Core, storage: Storage, machine: Machine, disk: Executor, every: int, keep: int) -> None:
        self._core = core
        self._storage = storage
        self._machine = machine
        self._disk = disk
        self.every = every
        self._min_retained = keep
        self.force_snapshot = False  # whatever `every` says; then nothing older stays for followers
        self._is_forced = False
        self._running = False
        self._saved_snapshot: Snapshot | None = None  # saved, but the log was not cut behind it yet
        self._not_before = 0

    async def advance(self, group: asyncio.TaskGroup, applied: int, now: int, wake: asyncio.Event) -> None:
        """The driver's call between two Readys: start a snapshot in `group`, or finish one. `now` in ticks."""
        if self._saved_snapshot is not None:
            await self._truncate_log(self._saved_snapshot, now)
        elif self._should_snapshot(applied, now):
            self._running = True
            self._is_forced, self.force_snapshot = self.force_snapshot, False
            log = self._core.state.log
            snapshot = Snapshot(applied, log.term(applied), self._core.state.config)
            group.create_task(self._save(snapshot, now, wake))

    def _should_snapshot(self, applied: int, now: int) -> bool:
        log = self._core.state.log
        # The configuration is that of the commit index: snapshot only where that is applied too.
        settled = applied == log.commit and not self._running and now >= self._not_before
        large = self._storage.log_bytes >= max(SNAPSHOT_LOG_BYTES, self._storage.snapshot_bytes)
        wanted = 1 if large or self._storage.needs_rekey or self.force_snapshot else self.every
        return settled and applied - log.snapshot.index >= wanted

    async def _save(self, snapshot: Snapshot, now: int, wake: asyncio.Event) -> None:
        capture = self._machine.snapshot()

        def save() -> Snapshot:
            whole = Snapshot(snapshot.index, snapshot.term, snapshot.config, capture())
            self._storage.save_snapshot(whole)
            return snapshot

        try:
            self._saved_snapshot = await asyncio.to_thread(save)
        except NoSpace:
            self._not_before = now + RETRY_TICKS
            self._running = False
            self.force_snapshot |= self._is_forced
        wake.set()

    async def _truncate_log(self, snapshot: Snapshot, now: int) -> None:
        self._saved_snapshot = None
        self._running = False
        if snapshot.index <= self._core.state.log.snapshot.index:
            return
        try:
            await asyncio.get_running_loop().run_in_executor(self._disk, self._storage.compact, snapshot.index)
        except NoSpace:
            self._not_before = now + RETRY_TICKS
            self.force_snapshot |= self._is_forced
            return
        self._core.compact(snapshot, 0 if self._is_forced else self._entries_to_retain(snapshot))

    def _entries_to_retain(self, snapshot: Snapshot) -> int:
        """How many entries stay: as leader so many, within bounds, that nobody who follows needs yet another snapshot."""
        progress = self._core.state.progress.values()
        held = [max(each.match, each.pending_snapshot) for each in progress if each.active]
        missing = min(snapshot.index - min(held, default=snapshot.index), MAX_LAG_FACTOR * self.every)
        return max(
            self._count_fitting_entries(snapshot.index, self._min_retained, SNAPSHOT_LOG_BYTES),
            self._count_fitting_entries(snapshot.index, missing, MAX_LAG_FACTOR * SNAPSHOT_LOG_BYTES),
        )

    def _count_fitting_entries(self, index: int, count: int, size: int) -> int:
        """How many entries up to `index` are at most `count`, and `size` bytes."""
        log = self._core.state.log
        newest = reversed(log.slice(max(index - count, log.offset) + 1, index + 1))
        sizes = accumulate(len(entry.data) for entry in newest)
        return sum(1 for _ in takewhile(lambda total: total <= size, sizes))
