"""Runs one sync, in which the primary sends each replica the changes that it is missing.

The first passes compare and send data while containers keep writing. The writers are then frozen for a final pass, which writes
only to the local disk. The freeze is skipped if there were no concurrent writes, and no data is sent if nothing changed.

    volumes/<volume>/lists/.index    the index (index.py)
    volumes/<volume>/shadows/        clones of the large files (shadows.py)
    volumes/<volume>/spool/          segments waiting to be sent, and manifests that replicas sent
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import aiohttp

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import ShoalError, Unavailable, leaf_exceptions
from common.ids import random_hex_id
from common.model import EPOCH, Task, VolumePlacement
from worker.engine.lifecycle.freezer import MAX_FREEZE_SECONDS
from worker.host.host import filesystem_type
from worker.images.layout import remove_tree_for_reuse
from worker.storage.replication.catch_up import ReplicaCatchUp
from worker.storage.replication.change_check import DirectoryTreeSignature, compute_tree_signature
from worker.storage.replication.change_tracker import TRACKABLE_FILESYSTEMS, VolumeChangeTracker
from worker.storage.replication.child_client import (
    SEGMENTS_DIR,
    ReplicationHelperPool,
    VolumeScanJob,
    VolumeScannerProcess,
    VolumeScanPassResult,
)
from worker.storage.replication.delivery import (
    TRANSFER_ERRORS,
    ReplicaSegmentUploader,
    ReplicaTransfer,
    VolumeReplicaClient,
    all_replicas_failed_error,
    describe_errors,
)
from worker.storage.replication.index import index_path, read_index_summary
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.receiver import ReplicaStateResponse
from worker.storage.replication.replica_store import ReplicaMetadata
from worker.storage.replication.scan_plan import FilesystemChanges
from worker.storage.replication.schedule import VolumeSyncCost
from worker.storage.replication.shadow_policy import can_use_shadows, remove_shadows, shadow_generation_dir
from worker.volumes.base import labels_for_replica
from worker.volumes.local import LocalVolumeStore

SPOOL_DIR = "spool"
_STRAGGLER_TIMEOUT = 2.0  # seconds for the other nodes to report their state, once a current replica has
_SHORT_PASS_DURATION = 1.0  # seconds; a pass this short is followed by the final pass
# So is a pass that used this little CPU. It was slow only because the node is busy, and another would reread the same files.
_SHORT_PASS_CPU_SECONDS = 0.3
_CONVERGENCE_RATIO = 0.7  # live passes continue only while each takes less than this share of the previous one
_MAX_LIVE_PASSES = 4
# After a freeze has timed out, no other is tried while a live pass takes more than this multiple of the freeze limit.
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
    snapshot_id: str = ""
    settled_before: int = 0  # ns; see VolumeFlush


@dataclass
class VolumeSyncHistory:
    """Carries what one sync of a volume has learned to the next."""

    last_result: VolumeSyncResult | None = None
    tracker: VolumeChangeTracker = field(default_factory=VolumeChangeTracker)
    has_freeze_timed_out: bool = False
    is_slow_path: bool = False  # there are no shadows, so changed files are read in full
    logical_time: datetime = EPOCH  # of the newest snapshot on any replica

    def advance_logical_time(self, taken_at: datetime) -> datetime:
        """Order a snapshot after all earlier ones. Return its logical time, or EPOCH if `taken_at` orders it correctly."""
        self.logical_time = max(self.logical_time + datetime.resolution, taken_at)
        return EPOCH if self.logical_time == taken_at else self.logical_time


class VolumeSync:
    """Performs one sync of a volume for which this node is the primary.

    `blocks_services` means that services are down until it finishes. `work_dir` is another place for the index and the spool.

    Nodes that would delay a more current replica are left out and passed to `start_catch_up`, if that is set. Those in `joining` have
    received their backlog, and take part in addition to `nodes`.
    """

    def __init__(
        self,
        volumes: LocalVolumeStore,
        quiescer: VolumeQuiescer,
        helpers: ReplicationHelperPool,
        placement: VolumePlacement,
        nodes: Sequence[VolumeReplicaClient],
        get_tasks: Callable[[], Mapping[str, Task]],
        history: VolumeSyncHistory,
        *,
        blocks_services: bool = False,
        work_dir: Path | None = None,
        start_catch_up: Callable[[VolumeReplicaClient], None] | None = None,
        joining: Sequence[ReplicaCatchUp] = (),
    ) -> None:
        info = volumes.get(placement.spec.name)
        self._volumes = volumes
        self._volume_history = volumes.read_history(info.name)
        self._history = history
        self._tracks_changes = not blocks_services and work_dir is None
        self._replica_ids = {*placement.replicas, placement.move_target}
        self._blocks_services = blocks_services
        self._next_primary = placement.move_target if placement.closed and placement.spec.copies else ""
        self._quiescer = quiescer
        self._helpers = helpers
        self._name = placement.spec.name
        self._spec = placement.spec
        self._lineage = volumes.ensure_identity(info.name).lineage
        self._epoch = placement.epoch
        self._transfers = {node.id: ReplicaTransfer(node) for node in nodes}
        self._start_catch_up = start_catch_up
        self._joining = {catch_up.transfer.node.id: catch_up for catch_up in joining}
        self._get_tasks = get_tasks
        self._data_dir = Path(info.mountpoint)
        self._labels = labels_for_replica(info)
        self._index = index_path(work_dir or self._data_dir.parent)
        self._spool_dir = (work_dir or self._data_dir.parent) / SPOOL_DIR
        self._sync_id = random_hex_id()[:16]
        self._bases: dict[str, str] = {}  # each replica's snapshot ID, by node ID
        self._manifests: dict[str, Path] = {}  # by snapshot ID
        self._indexes: dict[str, Path] = {}  # of the joining nodes, by snapshot ID
        self.failed: dict[str, Exception] = {}
        self.deferred: set[str] = set()  # the nodes that were left to a catch-up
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
                # The index may be corrupt: force a full comparison next time.
                await remove_tree_for_reuse(self._index.parent)
            raise next(
                (cause for cause in causes if isinstance(cause, ShoalError)), Unavailable(describe_errors(error))
            ) from None

    async def _sync(self) -> VolumeSyncResult:
        await remove_tree_for_reuse(self._spool_dir)
        self._spool_dir.mkdir(mode=0o700)
        started = datetime.now(UTC)
        signature = None
        if not self._history.tracker.is_active:
            signature = await asyncio.to_thread(compute_tree_signature, self._data_dir)

        key, known_snapshots = await run_in_thread_shielded(self._read_index)
        states = await self._query_replicas()
        for node_id in self._select_replicas(states, known_snapshots):
            await self._add_replica(self._transfers[node_id].node, states[node_id], key, known_snapshots)
        for catch_up in self._joining.values():
            self._add_joining_replica(catch_up)
        if not self._bases:
            raise all_replicas_failed_error(self.failed)

        previous = self._history.last_result
        if previous is not None and self._is_unchanged(previous, signature):
            result = previous._replace(taken_at=started, is_idle=True)
        else:
            result = await self._scan_and_send(await self._prepare_scan(key), signature)
        if not result.is_idle or self._joining or self._volume_history.head is None:
            self._volume_history = await self._volumes.record_snapshot(self._name, result.taken_at)
        await self._commit(self._build_metadata(result.snapshot_id, result.taken_at, result.size))
        await self._hand_over_index(result.snapshot_id)
        self._history.last_result = result._replace(failed=self.failed, is_idle=result.is_idle and not self.failed)
        return self._history.last_result

    async def _hand_over_index(self, snapshot_id: str) -> None:
        """Send the index after the final sync of a move (index_adoption.py)."""
        if transfer := self._transfers.get(self._next_primary):
            with suppress(*TRANSFER_ERRORS):  # it only saves time
                await transfer.node.send_index(snapshot_id, self._index)

    def _read_index(self) -> tuple[bytes, set[str]]:
        """Return the fingerprint key and the snapshots that the index knows."""
        for manifest in self._index.parent.glob("[!.]*"):  # of an earlier release
            manifest.unlink()
        return read_index_summary(self._index)

    async def _prepare_scan(self, key: bytes) -> VolumeScanJob:
        filesystem = await asyncio.to_thread(filesystem_type, self._data_dir.resolve())
        shadows = None
        if await asyncio.to_thread(can_use_shadows, self._data_dir, filesystem, self._spool_dir):
            shadows = shadow_generation_dir(self._data_dir, key)
        else:
            await remove_shadows(self._data_dir)  # they would no longer match the index
        self._history.is_slow_path = shadows is None
        self.cost.has_shadows = shadows is not None
        return VolumeScanJob(
            data_dir=self._data_dir,
            index=self._index,
            scratch=self._spool_dir,
            snapshot_id=self._sync_id,
            bases=self._bases,
            manifests=self._manifests,
            indexes=self._indexes,
            # A joining node keeps its old snapshot if this sync fails.
            absent_nodes=sorted(self._replica_ids.difference(self._bases).union(self._joining)),
            shadows=shadows,
            filesystem=filesystem,
            blocks_services=self._blocks_services,
        )

    async def _scan_and_send(self, job: VolumeScanJob, signature: DirectoryTreeSignature | None) -> VolumeSyncResult:
        is_small = signature is not None
        if is_small or job.filesystem not in TRACKABLE_FILESYSTEMS:
            self._tracks_changes = False
        uploader = ReplicaSegmentUploader(self._spool_dir / SEGMENTS_DIR, self._remaining_transfers())
        try:
            async with self._helpers.start_scanner(job, uploader.add) as scanner, uploader.uploading():
                taken_at, last = await self._run_passes(scanner)
        finally:
            self.failed |= uploader.failed
        return VolumeSyncResult(
            taken_at,
            last.size,
            self.failed,
            signature,
            is_idle=not last.parts,
            snapshot_id=self._sync_id,
            settled_before=last.settled_before,
        )

    def _remaining_transfers(self) -> list[ReplicaTransfer]:
        return [self._transfers[node_id] for node_id in self._bases if node_id not in self.failed]

    def _is_unchanged(self, previous: VolumeSyncResult, signature: DirectoryTreeSignature | None) -> bool:
        """Return whether the scan can be skipped. It cannot if there is a pre-copy hook, because the hook may write to the volume."""
        if (
            signature is None
            or self._spec.pre_copy
            or self._manifests
            or {*self._bases.values()} != {previous.snapshot_id}
        ):
            return False
        return signature == previous.signature and signature.newest_ctime < previous.settled_before

    def _build_metadata(self, id: str, taken_at: datetime, size: int) -> ReplicaMetadata:
        for transfer in self._transfers.values():
            self._history.logical_time = max(self._history.logical_time, transfer.logical_time)
        return ReplicaMetadata(
            id=id,
            lineage=self._lineage,
            epoch=self._epoch,
            history=self._volume_history,
            taken_at=taken_at,
            size=size,
            labels=dict(self._labels),
            logical_time=self._history.advance_logical_time(taken_at),
        )

    async def _query_replicas(self) -> dict[str, ReplicaStateResponse]:
        """Return the state of each node that responds in time."""
        states: dict[str, ReplicaStateResponse] = {}
        previous = self._history.last_result

        async def query(node_id: str, deadline: asyncio.Timeout) -> None:
            try:
                states[node_id] = await self._transfers[node_id].begin(self._lineage, self._volume_history)
            except TRANSFER_ERRORS as error:
                self.failed[node_id] = error
                return
            is_current = previous is not None and states[node_id].id == previous.snapshot_id
            if is_current and self._start_catch_up and deadline.when() is None:
                deadline.reschedule(asyncio.get_running_loop().time() + _STRAGGLER_TIMEOUT)

        with suppress(TimeoutError):
            async with asyncio.timeout(None) as deadline, asyncio.TaskGroup() as group:
                for node_id in self._transfers:
                    group.create_task(query(node_id, deadline))
        return states

    def _select_replicas(self, states: Mapping[str, ReplicaStateResponse], known_snapshots: set[str]) -> list[str]:
        """Return the nodes that take part in this sync, and let the others catch up."""
        if self._start_catch_up is None or not states:
            return [*states]
        best = max(states.values(), key=lambda state: (state.id in known_snapshots, state.logical_time, state.id))
        selected = [node_id for node_id, state in states.items() if state.id == best.id]
        for node_id in self._transfers.keys() - {*selected, *self.failed}:
            self._start_catch_up(self._transfers[node_id].node)
            self.deferred.add(node_id)
        return selected

    def _add_joining_replica(self, catch_up: ReplicaCatchUp) -> None:
        node_id = catch_up.transfer.node.id
        if not catch_up.sent_index.exists():  # the volume was replaced, or its caches were deleted
            self.failed[node_id] = Unavailable("the transfer was interrupted and will be restarted")
            return
        snapshot_id = random_hex_id()
        self._transfers[node_id] = catch_up.transfer
        self._bases[node_id] = snapshot_id
        self._indexes[snapshot_id] = catch_up.sent_index

    async def _add_replica(
        self, node: VolumeReplicaClient, state: ReplicaStateResponse, key: bytes, known_snapshots: set[str]
    ) -> None:
        """Record which snapshot the node holds, and fetch its manifest if the index does not know that snapshot."""
        try:
            snapshot_id = state.id or random_hex_id()
            if snapshot_id not in known_snapshots and snapshot_id not in self._manifests:
                manifest = self._spool_dir / f".{node.id}"
                await node.fetch_manifest(key, manifest)
                self._manifests[snapshot_id] = manifest
            self._bases[node.id] = snapshot_id
        except TRANSFER_ERRORS as error:
            self.failed[node.id] = error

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
            # A hook that fencing has paused would be charged for the whole outage.
            self.cost.hook_seconds = time.monotonic() - max(started, self._quiescer.last_resumed_at(self._name))
            return await (self._run_frozen_pass(scanner, result) if self._spec.pause else self._run_live_pass(scanner))

    async def _run_frozen_pass(
        self, scanner: VolumeScannerProcess, last: VolumeScanPassResult
    ) -> tuple[datetime, VolumeScanPassResult]:
        if self._history.has_freeze_timed_out and last.seconds > _MAX_FROZEN_SPEEDUP * MAX_FREEZE_SECONDS:
            raise Unavailable(
                f"volume {self._name} changes too quickly to snapshot: its containers would be paused for more than "
                f"{MAX_FREEZE_SECONDS} seconds"
            )
        async with self._quiescer.quiesced(self._name) as writers:
            taken_at, started = datetime.now(UTC), time.monotonic()
            try:
                await scanner.start_pass(await self._take_changes(), urgent=True)
            finally:
                self.cost.frozen_seconds = time.monotonic() - started if writers else 0.0
                self._history.has_freeze_timed_out = self.cost.frozen_seconds > MAX_FREEZE_SECONDS - 1
        return taken_at, await self._finish_pass(scanner)

    async def _run_live_pass(self, scanner: VolumeScannerProcess) -> tuple[datetime, VolumeScanPassResult]:
        started = datetime.now(UTC)
        is_audit = self._history.tracker.is_audit_due()
        await scanner.start_pass(await self._take_changes(audit=is_audit))
        result = await self._finish_pass(scanner)
        if is_audit:  # it is rare, and must not delay the next sync
            self.cost.cpu_seconds = 0.0
        return started, result

    async def _take_changes(self, *, audit: bool = False) -> FilesystemChanges | None:
        if not self._tracks_changes:
            return None
        pids = self._quiescer.iter_writer_pids(self._name)
        return await run_in_thread_shielded(
            lambda: self._history.tracker.take_changes(self._data_dir, pids, audit=audit)
        )

    async def _finish_pass(self, scanner: VolumeScannerProcess) -> VolumeScanPassResult:
        result = await scanner.finish_pass()
        if self._tracks_changes:
            self._history.tracker.confirm()
        self._pass_boundaries.append(result.parts)
        self.cost.cpu_seconds = (self.cost.cpu_seconds or 0.0) + result.cpu_seconds
        return result

    async def _commit(self, metadata: ReplicaMetadata) -> None:
        """Commit the snapshot on each node. The index knows it already, because a node whose response is lost may have committed."""
        async with asyncio.TaskGroup() as group:
            for transfer in self._remaining_transfers():
                group.create_task(self._commit_transfer(transfer, metadata))
        if not self._remaining_transfers():
            raise all_replicas_failed_error(self.failed)

    async def _commit_transfer(self, transfer: ReplicaTransfer, metadata: ReplicaMetadata) -> None:
        transfer.record_passes(self._pass_boundaries)
        if catch_up := self._joining.get(transfer.node.id):
            catch_up.finish(metadata)  # applying the backlog must not delay the next sync
            self.deferred.add(transfer.node.id)
            return
        try:
            await transfer.commit(metadata)
        except TRANSFER_ERRORS as error:
            self.failed[transfer.node.id] = error
