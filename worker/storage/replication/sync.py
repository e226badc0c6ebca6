"""Runs one sync, in which the primary sends each replica the changes that it is missing.

The first passes compare and send data while containers keep writing. The writers are then frozen for a final pass, which writes
only to the local disk. The freeze is skipped if there were no concurrent writes, and no data is sent if nothing changed.

    volumes/<volume>/lists/<id>    manifest of snapshot <id>, kept while any replica holds that snapshot
    volumes/<volume>/spool/        segments waiting to be sent
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import aiohttp

from common.errors import ShoalError, Unavailable, leaf_exceptions
from common.ids import random_hex_id
from common.model import Task, VolumePlacement
from worker.engine.lifecycle.freezer import MAX_FREEZE_SECONDS
from worker.host.host import filesystem_type
from worker.images.layout import remove_tree
from worker.storage.replication.change_check import DirectoryTreeSignature, compute_tree_signature
from worker.storage.replication.child_client import (
    SEGMENTS_DIR,
    ReplicationHelperPool,
    VolumeScannerProcess,
    VolumeScanPassResult,
)
from worker.storage.replication.delivery import (
    TRANSFER_ERRORS,
    ReplicaSegmentUploader,
    VolumeReplicaClient,
    all_replicas_failed_error,
    describe_errors,
)
from worker.storage.replication.manifest import FINGERPRINT_KEY_SIZE, read_file_manifest_header
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit
from worker.storage.replication.schedule import VolumeSyncCost
from worker.volumes.base import VolumeInfo, labels_for_replica

MANIFESTS_DIR, SPOOL_DIR = "lists", "spool"
_UNRELIABLE_MTIME_FILESYSTEMS = ("tmpfs", "ramfs")  # mmap writes never update timestamps on these
_SHORT_PASS_DURATION = 1.0  # seconds; a pass this short is followed by the final pass
# So is a pass that used this little CPU. It was slow only because the node is busy, and another would reread the same files.
_SHORT_PASS_CPU_SECONDS = 0.3
_CONVERGENCE_RATIO = 0.7  # live passes continue only while each takes less than this share of the previous one
_MAX_LIVE_PASSES = 4
# give up if a live pass takes more than this multiple of the freeze limit, because a frozen pass would exceed the limit
_MAX_FROZEN_SPEEDUP = 2


class VolumeSyncResult(NamedTuple):
    """Describes a finished sync. `size` is in bytes, `failed` is keyed by node ID, and `signature` is from the start of the sync.

    `is_idle` means that all replicas already had the current data.
    """

    taken_at: datetime
    size: int
    failed: Mapping[str, Exception]
    signature: DirectoryTreeSignature | None
    is_idle: bool = False


class VolumeSync:
    """Performs one sync of a volume for which this node is the primary.
    `previous_result` is from the last sync since the daemon started. `blocks_services` means that services are down until it finishes.
    """

    def __init__(
        self,
        info: VolumeInfo,
        lineage: str,
        quiescer: VolumeQuiescer,
        helpers: ReplicationHelperPool,
        placement: VolumePlacement,
        nodes: Sequence[VolumeReplicaClient],
        get_tasks: Callable[[], Mapping[str, Task]],
        previous_result: VolumeSyncResult | None = None,
        *,
        blocks_services: bool = False,
    ) -> None:
        self._previous_result = previous_result
        self._blocks_services = blocks_services
        self._quiescer = quiescer
        self._helpers = helpers
        self._name = placement.spec.name
        self._spec = placement.spec
        self._lineage = lineage
        self._epoch = placement.epoch
        self._nodes = nodes
        self._get_tasks = get_tasks
        self._data_dir = Path(info.mountpoint)
        self._labels = labels_for_replica(info)
        self._manifests_dir, self._spool_dir = self._data_dir.parent / MANIFESTS_DIR, self._data_dir.parent / SPOOL_DIR
        self._snapshot_ids: dict[str, str] = {}  # by node ID
        self._failed: dict[str, Exception] = {}
        self._pass_boundaries: list[int] = []
        self.cost = VolumeSyncCost()

    async def run(self) -> VolumeSyncResult:
        """Sync the replicas. Raises ShoalError or OSError if none of them was updated."""
        try:
            return await self._sync()
        except (aiohttp.ClientError, TimeoutError, ShoalError, ExceptionGroup) as error:
            causes = [*leaf_exceptions(error)]
            if any(not isinstance(cause, TRANSFER_ERRORS) for cause in causes):
                raise
            if any(type(cause) is ShoalError for cause in causes):
                await remove_tree(self._manifests_dir)  # a manifest may be corrupt: force a full comparison next time
            raise next(
                (cause for cause in causes if isinstance(cause, ShoalError)), Unavailable(describe_errors(error))
            ) from None

    async def _sync(self) -> VolumeSyncResult:
        await remove_tree(self._spool_dir)
        for directory in (self._manifests_dir, self._spool_dir):
            directory.mkdir(mode=0o700, exist_ok=True)
        now, signature = datetime.now(UTC), await asyncio.to_thread(compute_tree_signature, self._data_dir)
        previous = find_newest_file_manifest(self._manifests_dir)
        since, key = read_file_manifest_header(previous) if previous else (0, os.urandom(FINGERPRINT_KEY_SIZE))
        bases = {node: base for node in self._nodes if (base := await self._get_replica_manifest(node, key))}
        if not bases:
            raise all_replicas_failed_error(self._failed)
        if previous and {*bases.values()} == {previous} and self._is_unchanged(signature, since):
            assert self._previous_result is not None
            await self._commit([*bases], self._build_metadata(previous.name, now, self._previous_result.size))
            return self._previous_result._replace(taken_at=now, failed=self._failed, is_idle=not self._failed)
        sync_id = random_hex_id()[:16]
        uploader = ReplicaSegmentUploader(sync_id, self._spool_dir / SEGMENTS_DIR, [*bases])
        ignore_timestamps = await asyncio.to_thread(filesystem_type, self._data_dir) in _UNRELIABLE_MTIME_FILESYSTEMS
        others = [*dict.fromkeys(bases.values())]
        async with (
            self._helpers.start_scanner(
                self._data_dir,
                previous,
                others,
                self._spool_dir,
                key,
                uploader.add,
                ignore_timestamps=ignore_timestamps,
                blocks_services=self._blocks_services,
            ) as scanner,
            uploader.uploading(),
        ):
            taken, result = await self._run_passes(scanner)
        self._failed |= uploader.failed
        os.rename(self._manifests_dir / f".pass{len(self._pass_boundaries) - 1}", self._manifests_dir / sync_id)
        await self._commit(
            [node for node in bases if node.id not in self._failed], self._build_metadata(sync_id, taken, result.size)
        )
        is_idle = not result.parts and not self._failed
        return VolumeSyncResult(taken, result.size, self._failed, signature, is_idle)

    def _is_unchanged(self, signature: DirectoryTreeSignature | None, since: int) -> bool:
        """Return whether the scan can be skipped. It cannot if there is a pre-copy hook, because the hook may write to the volume."""
        same = (
            self._previous_result is not None and signature is not None and signature == self._previous_result.signature
        )
        return same and signature is not None and signature.newest_ctime < since and not self._spec.pre_copy

    def _build_metadata(self, id: str, taken_at: datetime, size: int) -> ReplicaMetadata:
        return ReplicaMetadata(
            id=id, lineage=self._lineage, epoch=self._epoch, taken_at=taken_at, size=size, labels=dict(self._labels)
        )

    async def _get_replica_manifest(self, node: VolumeReplicaClient, key: bytes) -> Path | None:
        """Return the manifest of the node's replica, fetching it if it is not stored locally. Return None if the node fails."""
        try:
            self._snapshot_ids[node.id] = snapshot_id = await node.get_snapshot_id(self._lineage)
            if snapshot_id and (cached := self._manifests_dir / snapshot_id).exists():
                return cached
            fetched = self._manifests_dir / f".{node.id}"
            await node.fetch_manifest(key, fetched)
            return fetched
        except TRANSFER_ERRORS as error:
            self._failed[node.id] = error
            return None

    async def _run_passes(self, scanner: VolumeScannerProcess) -> tuple[datetime, VolumeScanPassResult]:
        """Run all passes. Return the snapshot time and the result of the last pass."""
        taken_at, result = await self._run_live_pass(scanner)
        if self._blocks_services and not self._quiescer.has_writer_since(self._name, taken_at):
            return taken_at, result
        is_done = not result.steps or result.still or not self._spec.pause
        if is_done and not self._spec.pre_copy:
            return taken_at, result
        previous = float("inf")
        while (
            _SHORT_PASS_DURATION < result.seconds < previous * _CONVERGENCE_RATIO
            and result.cpu_seconds > _SHORT_PASS_CPU_SECONDS
            and len(self._pass_boundaries) < _MAX_LIVE_PASSES
        ):
            previous = result.seconds
            _, result = await self._run_live_pass(scanner)
        started = time.monotonic()
        async with self._quiescer.copy_hooks(self._spec, self._get_tasks()):
            self.cost.hook_seconds = time.monotonic() - started
            return await (self._run_frozen_pass(scanner, result) if self._spec.pause else self._run_live_pass(scanner))

    async def _run_frozen_pass(
        self, scanner: VolumeScannerProcess, last: VolumeScanPassResult
    ) -> tuple[datetime, VolumeScanPassResult]:
        if last.seconds > _MAX_FROZEN_SPEEDUP * MAX_FREEZE_SECONDS:
            raise Unavailable(
                f"volume {self._name} changes too quickly to snapshot: its containers would be paused for more than "
                f"{MAX_FREEZE_SECONDS} seconds"
            )
        async with self._quiescer.quiesced(self._name) as writers:
            taken_at, started = datetime.now(UTC), time.monotonic()
            try:
                await scanner.start_pass(self._next_manifest_path, urgent=True)
            finally:
                self.cost.frozen_seconds = time.monotonic() - started if writers else 0.0
        return taken_at, await self._finish_pass(scanner)

    async def _run_live_pass(self, scanner: VolumeScannerProcess) -> tuple[datetime, VolumeScanPassResult]:
        started = datetime.now(UTC)
        await scanner.start_pass(self._next_manifest_path)
        return started, await self._finish_pass(scanner)

    async def _finish_pass(self, scanner: VolumeScannerProcess) -> VolumeScanPassResult:
        result = await scanner.finish_pass()
        self._pass_boundaries.append(result.parts)
        self.cost.cpu_seconds = (self.cost.cpu_seconds or 0.0) + result.cpu_seconds
        return result

    @property
    def _next_manifest_path(self) -> Path:
        return self._manifests_dir / f".pass{len(self._pass_boundaries)}"

    async def _commit(self, nodes: Sequence[VolumeReplicaClient], metadata: ReplicaMetadata) -> None:
        """Commit the snapshot on each node and prune old manifests.

        The new manifest must already be stored, because a node whose response is lost may still have committed.
        """
        for node in nodes:
            try:
                await node.commit(metadata.id, ReplicaSyncCommit(metadata=metadata, passes=self._pass_boundaries))
                self._snapshot_ids[node.id] = metadata.id
            except TRANSFER_ERRORS as error:
                self._failed[node.id] = error
        for old in self._manifests_dir.iterdir():
            if old.name not in (metadata.id, *self._snapshot_ids.values()):
                old.unlink()
        if len(self._failed) == len(self._nodes):
            raise all_replicas_failed_error(self._failed)


def find_newest_file_manifest(directory: Path) -> Path | None:
    """Return the newest manifest. Any manifest can identify unchanged files, but the newest identifies the most."""
    return max(
        (path for path in directory.iterdir() if path.name[0] != "."),
        key=lambda path: path.stat().st_mtime,
        default=None,
    )
