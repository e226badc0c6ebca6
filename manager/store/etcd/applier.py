"""Loads the log from etcd, then watches for new frames and applies them to the state machine in revision order.

Entries are numbered consecutively from the snapshot's index. All replicas count the same frames in the same order, so they agree
on the indices. A reload verifies this.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing

import structlog

from common.errors import ShoalError, Unavailable
from manager.store.etcd.client import EtcdClient, RevisionCompacted
from manager.store.etcd.keys import EtcdKeyLayout, EtcdSnapshotPointer
from manager.store.etcd.loader import CommittedLogFrame, EtcdLogLoader, LoadedEtcdLog, decode_snapshot_pointer
from manager.store.etcd.wire import KeyValue
from manager.store.log import ReplicatedStateMachine

log = structlog.get_logger()
RETRY_DELAY = 0.2  # seconds before the watch is restarted

ApplyResults = Sequence[tuple[int, ShoalError | None]]


class EtcdLogApplier:
    """Applies the log on this replica. `index` and `revision` track its progress; `pointer` locates the latest snapshot."""

    def __init__(
        self,
        client: EtcdClient,
        keys: EtcdKeyLayout,
        machine: ReplicatedStateMachine,
        on_applied: Callable[[bytes, ApplyResults], None],
    ) -> None:
        """Call `on_applied` with each frame's name and the results of its entries."""
        self._client = client
        self._keys = keys
        self._machine = machine
        self._on_applied = on_applied
        self._loader = EtcdLogLoader(client, keys)
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._watch_timeout: asyncio.Timeout | None = None
        self.index = 0
        self.revision = -1
        self.epoch = 0
        self.pointer = EtcdSnapshotPointer()
        self.size = 0  # bytes of entries since the snapshot
        self.frame_applied = asyncio.Event()  # set after each frame

    async def load(self) -> None:
        """Catch up with the current contents of etcd. Raises Unavailable, or ShoalError if the log is corrupt."""
        loaded = await self._loader.load(self.revision)
        self._check_consistency(loaded)
        if loaded.pointer.revision > self.revision:
            if loaded.state is not None:
                self._machine.restore(loaded.pointer.index, loaded.state)
            self.index, self.revision = loaded.pointer.index, loaded.pointer.revision
        self._set_pointer(loaded.epoch, loaded.pointer, sum(frame.size for frame in loaded.frames))
        for frame in loaded.frames:
            if frame.revision > self.revision:
                self._apply(frame)
        self._advance_revision(loaded.revision)

    async def run(self) -> None:
        """Watch and apply new frames until cancelled, resuming whenever the watch ends."""
        while True:
            try:
                async with asyncio.timeout(None) as self._watch_timeout:
                    await self._watch()
            except RevisionCompacted:
                self._watch_timeout = None  # the timeout's block has exited, so `restart_watch` must not reschedule it
                log.info("etcd compacted the watched revision, reloading the store")
                await self._reload()
            except TimeoutError:
                log.warning("etcd watch fell behind, restarting it")
            except Unavailable as error:
                log.warning("etcd watch ended, restarting it", error=error.message)
            self._watch_timeout = None
            await asyncio.sleep(RETRY_DELAY)

    async def wait_for_revision(self, revision: int) -> None:
        if revision > self.revision:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append((revision, future))
            await future

    def restart_watch(self) -> None:
        """Restart a lagging watch on another etcd member."""
        if self._watch_timeout is not None:
            self._watch_timeout.reschedule(asyncio.get_running_loop().time())
            self._watch_timeout = None

    async def _reload(self) -> None:
        try:
            await self.load()
        except Unavailable as error:
            log.warning("failed to reload the store from etcd, will retry", error=error.message)

    async def _watch(self) -> None:
        async with aclosing(self._client.watch(self._keys.log, self.revision + 1, puts_only=True)) as stream:
            async for response in stream:
                for event in response.events:
                    await self._handle_put(event.kv)

    async def _handle_put(self, kv: KeyValue) -> None:
        if kv.key == self._keys.pointer:
            if kv.mod_revision > self.epoch:
                self._set_pointer(kv.mod_revision, decode_snapshot_pointer(kv.value), 0)
        elif kv.mod_revision > self.revision:
            frame = await self._loader.read_frame(kv)
            if frame is None:  # already replaced by a snapshot
                raise RevisionCompacted
            self.size += frame.size
            self._apply(frame)
        self._advance_revision(kv.mod_revision)

    def _set_pointer(self, epoch: int, pointer: EtcdSnapshotPointer, size: int) -> None:
        self.epoch, self.pointer, self.size = epoch, pointer, size

    def _apply(self, frame: CommittedLogFrame) -> None:
        results = []
        for entry in frame.entries:
            self.index += 1
            results.append((self.index, self._machine.apply(self.index, entry)))
        self.revision = frame.revision
        self._on_applied(frame.name, results)
        self.frame_applied.set()

    def _advance_revision(self, revision: int) -> None:
        self.revision = max(self.revision, revision)
        ready = [future for target, future in self._waiters if target <= self.revision]
        self._waiters = [(target, future) for target, future in self._waiters if target > self.revision]
        for future in ready:
            if not future.done():
                future.set_result(None)

    def _check_consistency(self, loaded: LoadedEtcdLog) -> None:
        """Verify that this replica's entry count matches the count in etcd at the last applied revision."""
        if loaded.revision < self.revision:
            raise ShoalError(
                f"etcd revision went back from {self.revision} to {loaded.revision}: etcd lost data or was "
                "restored; the manager will reload the store"
            )
        if self.revision >= loaded.pointer.revision and self.epoch:
            counts = (len(frame.entries) for frame in loaded.frames if frame.revision <= self.revision)
            if loaded.pointer.index + sum(counts) != self.index:
                raise ShoalError(f"log in etcd does not match the {self.index} entries that this manager has applied")
