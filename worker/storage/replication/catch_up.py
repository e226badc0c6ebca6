"""Sends a new or outdated replica its backlog, while the volume's other replicas keep receiving their syncs.

A sync sends all replicas the same segments, so it is as slow as the one that lacks the most. Such a replica catches up first:

1. Each round copies the volume's index, and sends the blocks in which the replica differs from it. Nothing is frozen, so the result
   is not a consistent snapshot, but the copy of the index records exactly what was sent.
2. Once the rounds are short, the replica joins a regular sync, which compares it by that record.
3. The replica commits the rounds and that sync together. Until then, it keeps its previous snapshot.

A node catches up on all volumes of a sync group together.

    volumes/<volume>/catch-up/<run>/    the copies of the index, and segments waiting to be sent
"""

from __future__ import annotations

import asyncio
import math
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from common.aio.duties import watch_progress
from common.aio.shielded_thread import run_in_thread_shielded
from common.ids import random_hex_id
from worker.images.layout import remove_tree, translate_disk_full
from worker.storage.replication.child_client import SEGMENTS_DIR, ReplicationHelperPool, VolumeScanJob
from worker.storage.replication.delivery import (
    ReplicaSegmentUploader,
    ReplicaTransfer,
    VolumeReplicaClient,
    commit_transfers,
)
from worker.storage.replication.index import index_path, open_volume_index, read_index_summary
from worker.storage.replication.replica_store import ReplicaMetadata
from worker.volumes.local import LocalVolumeStore

CATCH_UP_DIR = "catch-up"
_SHORT_ROUND_DURATION = 2.0  # seconds
_MAX_STALLED_ROUNDS = 3  # that were not the fastest so far; more rounds would not shrink the backlog
_CONVERGENCE_RATIO = 0.9


class VolumeBacklog:
    """Sends one node what it lacks of one volume, in rounds. `lock` guards the index in `work_dir`, or next to the volume."""

    def __init__(
        self,
        node: VolumeReplicaClient,
        volumes: LocalVolumeStore,
        helpers: ReplicationHelperPool,
        lock: asyncio.Lock,
        work_dir: Path | None,
    ) -> None:
        self.transfer = ReplicaTransfer(node)
        self._volumes = volumes
        self._helpers = helpers
        self._lock = lock
        self._data_dir = Path(volumes.get(node.volume).mountpoint)
        work_dir = work_dir or self._data_dir.parent
        self._volume_index = index_path(work_dir)
        self.directory = work_dir / CATCH_UP_DIR / self.transfer.run_id
        self.sent_index = self.directory / "sent"  # describes the replica after the rounds so far
        self._held_snapshot = ""
        self._last_job: VolumeScanJob | None = None
        self.index_copied_at = 0.0

    async def send_round(self) -> None:
        if self._last_job is None:
            job = await self._plan_first_round()
        else:
            job = await self._plan_next_round(self._last_job)
        await self._run_round(job)
        self._last_job = job

    async def _plan_first_round(self) -> VolumeScanJob:
        self.directory.parent.mkdir(mode=0o700, exist_ok=True)
        self.directory.mkdir()
        node = self.transfer.node
        lineage = self._volumes.ensure_identity(node.volume).lineage
        state = await self.transfer.begin(lineage, self._volumes.read_history(node.volume))
        self._held_snapshot = state.id
        index = self.directory / "index"
        await self._copy_volume_index(index)
        key, known_snapshots = await run_in_thread_shielded(read_index_summary, index)

        base = state.id or random_hex_id()
        manifests = {}
        if base not in known_snapshots:
            manifests[base] = self.directory / "manifest"
            await node.fetch_manifest(key, manifests[base])
        return VolumeScanJob(
            data_dir=self._data_dir,
            index=index,
            scratch=self.directory,
            snapshot_id=self.transfer.run_id,
            bases={node.id: base},
            manifests=manifests,
            backlog_only=True,
        )

    async def _plan_next_round(self, job: VolumeScanJob) -> VolumeScanJob:
        await self._copy_volume_index(job.index)
        base = random_hex_id()
        return replace(job, bases={self.transfer.node.id: base}, manifests={}, indexes={base: self.sent_index})

    async def _copy_volume_index(self, destination: Path) -> None:
        def copy() -> None:
            self._volume_index.parent.mkdir(mode=0o700, exist_ok=True)
            # Closing the index also merges the write-ahead log of a killed scanner into it.
            with open_volume_index(self._volume_index) as index:
                index.confirm_snapshot(self.transfer.node.id, self._held_snapshot)
            shutil.copyfile(self._volume_index, destination)

        with watch_progress(self._lock.locked):  # a sync may hold it for long
            async with self._lock:
                await run_in_thread_shielded(copy)
        self.index_copied_at = time.monotonic()

    async def _run_round(self, job: VolumeScanJob) -> None:
        segments = self.directory / SEGMENTS_DIR
        uploader = ReplicaSegmentUploader(segments, [self.transfer], {})
        async with self._helpers.start_scanner(job, uploader.add) as scanner, uploader.uploading():
            await scanner.start_pass(None)
            result = await scanner.finish_pass()
        self.transfer.record_passes([result.parts])
        segments.rmdir()
        job.index.replace(self.sent_index)


class ReplicaCatchUp:
    """Makes one attempt to bring a node's replicas of a sync group up to date. `backlogs` is keyed by volume name."""

    def __init__(self, node_id: str, backlogs: Sequence[VolumeBacklog]) -> None:
        self.node_id = node_id
        self.backlogs = {backlog.transfer.node.volume: backlog for backlog in backlogs}
        self._has_sent_backlog = False
        self._outcome: asyncio.Future[Mapping[str, ReplicaMetadata] | None] = asyncio.Future()

    @property
    def awaits_sync(self) -> bool:
        return self._has_sent_backlog and not self._outcome.done()

    def finish(self, outcome: Mapping[str, ReplicaMetadata] | None) -> None:
        """Report the snapshots that the joined sync has sent, by volume name, or None if it failed."""
        if not self._outcome.done():
            self._outcome.set_result(outcome)

    async def run(self, request_sync: Callable[[], None]) -> bool:
        """Send the backlogs, wait for a sync, and commit. Return False if that sync failed. Raises TRANSFER_ERRORS."""
        try:
            with translate_disk_full("volume replication"):
                await self._send_backlogs()
            self._has_sent_backlog = True
            request_sync()

            with watch_progress(lambda: True):  # the sync is supervised separately
                outcome = await self._outcome
            if outcome is None:
                return False
            await commit_transfers([self.backlogs[name].transfer for name in outcome], outcome)
            return True
        finally:
            await remove_tree(*(backlog.directory for backlog in self.backlogs.values()))

    async def _send_backlogs(self) -> None:
        fastest = math.inf
        stalled_rounds = 0
        while True:
            for backlog in self.backlogs.values():
                await backlog.send_round()

            duration = time.monotonic() - min(backlog.index_copied_at for backlog in self.backlogs.values())
            if duration > fastest * _CONVERGENCE_RATIO:
                stalled_rounds += 1
            if duration < _SHORT_ROUND_DURATION or stalled_rounds == _MAX_STALLED_ROUNDS:
                return
            fastest = min(fastest, duration)
