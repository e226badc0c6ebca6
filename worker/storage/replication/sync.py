"""Scans one volume during a sync of its group (group_sync.py), and sends each replica the changes that it is missing.

volumes/<volume>/lists/.index    the index (index.py)
volumes/<volume>/shadows/        clones of the large files (shadows.py)
volumes/<volume>/spool/          segments waiting to be sent, and manifests that replicas sent
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import Unavailable
from common.ids import random_hex_id
from common.model import EPOCH, VolumePlacement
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
)
from worker.storage.replication.index import index_path, read_index_summary
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.receiver import ReplicaStateResponse
from worker.storage.replication.replica_store import ReplicaMetadata
from worker.storage.replication.scan_plan import FilesystemChanges
from worker.storage.replication.shadow_policy import can_use_shadows, remove_shadows, shadow_generation_dir
from worker.volumes.base import labels_for_replica
from worker.volumes.local import LocalVolumeStore

SPOOL_DIR = "spool"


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
    is_slow_path: bool = False  # there are no shadows, so changed files are read in full
    logical_time: datetime = EPOCH  # of the newest snapshot on any replica

    def advance_logical_time(self, taken_at: datetime) -> datetime:
        """Order a snapshot after all earlier ones. Return its logical time, or EPOCH if `taken_at` orders it correctly."""
        self.logical_time = max(self.logical_time + datetime.resolution, taken_at)
        return EPOCH if self.logical_time == taken_at else self.logical_time


class VolumeSync:
    """Performs one volume's steps of a sync. `transfers` is keyed by node ID.

    `blocks_services` means that services are down until it finishes. `work_dir` is another place for the index and the spool.
    """

    _scanner: VolumeScannerProcess  # during `scanning`

    def __init__(
        self,
        volumes: LocalVolumeStore,
        quiescer: VolumeQuiescer,
        helpers: ReplicationHelperPool,
        placement: VolumePlacement,
        nodes: Sequence[VolumeReplicaClient],
        history: VolumeSyncHistory,
        *,
        blocks_services: bool = False,
        work_dir: Path | None = None,
    ) -> None:
        info = volumes.get(placement.spec.name)
        self.name = placement.spec.name
        self.spec = placement.spec
        self.transfers = {node.id: ReplicaTransfer(node) for node in nodes}
        self.cpu_seconds: float | None = None  # of the scanner; None until a pass has finished
        self.has_shadows = False
        self.changed_bytes = 0
        self._volumes = volumes
        self._volume_history = volumes.read_history(info.name)
        self._history = history
        self._tracks_changes = not blocks_services and work_dir is None
        self._replica_ids = {*placement.replicas, placement.move_target}
        self._blocks_services = blocks_services
        self._next_primary = placement.move_target if placement.closed and placement.spec.copies else ""
        self._quiescer = quiescer
        self._helpers = helpers
        self._lineage = volumes.ensure_identity(info.name).lineage
        self._epoch = placement.epoch
        self._data_dir = Path(info.mountpoint)
        self._labels = labels_for_replica(info)
        self._index = index_path(work_dir or self._data_dir.parent)
        self._spool_dir = (work_dir or self._data_dir.parent) / SPOOL_DIR
        self._sync_id = random_hex_id()[:16]
        self._signature: DirectoryTreeSignature | None = None
        self._key = b""
        self._known_snapshots: set[str] = set()
        self._bases: dict[str, str] = {}  # each replica's snapshot ID, by node ID
        self._manifests: dict[str, Path] = {}  # by snapshot ID
        self._indexes: dict[str, Path] = {}  # of the joining nodes, by snapshot ID
        self._passes: list[VolumeScanPassResult] = []
        self._is_audit = False

    async def prepare(self) -> None:
        await remove_tree_for_reuse(self._spool_dir)
        self._spool_dir.mkdir(mode=0o700)
        if not self._history.tracker.is_active:
            self._signature = await asyncio.to_thread(compute_tree_signature, self._data_dir)
        self._key, self._known_snapshots = await run_in_thread_shielded(self._read_index)

    def _read_index(self) -> tuple[bytes, set[str]]:
        """Return the fingerprint key and the snapshots that the index knows."""
        for manifest in self._index.parent.glob("[!.]*"):  # of an earlier release
            manifest.unlink()
        return read_index_summary(self._index)

    async def discard_index(self) -> None:
        await remove_tree_for_reuse(self._index.parent)

    # -- replicas

    async def query_replica(self, node_id: str) -> ReplicaStateResponse:
        return await self.transfers[node_id].begin(self._lineage, self._volume_history)

    def is_last_snapshot(self, state: ReplicaStateResponse) -> bool:
        previous = self._history.last_result
        return previous is not None and state.id == previous.snapshot_id

    def rank_replica(self, state: ReplicaStateResponse) -> tuple[bool, datetime, str]:
        """Return a key that is highest for the replica that is cheapest to sync."""
        return state.id in self._known_snapshots, state.logical_time, state.id

    async def add_replica(self, node_id: str, state: ReplicaStateResponse) -> None:
        """Record which snapshot the node holds, and fetch its manifest if the index does not know it. Raises TRANSFER_ERRORS."""
        snapshot_id = state.id or random_hex_id()
        if snapshot_id not in self._known_snapshots and snapshot_id not in self._manifests:
            manifest = self._spool_dir / f".{node_id}"
            await self.transfers[node_id].node.fetch_manifest(self._key, manifest)
            self._manifests[snapshot_id] = manifest
        self._bases[node_id] = snapshot_id

    def add_joining_replica(self, catch_up: ReplicaCatchUp) -> None:
        """Add a node that has received its backlog. Raises Unavailable."""
        backlog = catch_up.backlogs.get(self.name)
        if backlog is None or not backlog.sent_index.exists():  # the volume was replaced, or its caches were deleted
            raise Unavailable("the transfer was interrupted and will be restarted")
        snapshot_id = random_hex_id()
        self.transfers[catch_up.node_id] = backlog.transfer
        self._bases[catch_up.node_id] = snapshot_id
        self._indexes[snapshot_id] = backlog.sent_index

    def retain_replicas(self, node_ids: Collection[str]) -> None:
        self._bases = {node_id: self._bases[node_id] for node_id in node_ids}
        held = {*self._bases.values()}
        self._manifests = {id: path for id, path in self._manifests.items() if id in held}
        self._indexes = {id: path for id, path in self._indexes.items() if id in held}

    # -- passes

    def is_unchanged(self) -> bool:
        """Return whether the scan can be skipped. It cannot if there is a pre-copy hook, because the hook may write to the volume."""
        previous = self._history.last_result
        if previous is None or self._signature is None or self.spec.pre_copy or self._manifests:
            return False
        if {*self._bases.values()} != {previous.snapshot_id}:
            return False
        return self._signature == previous.signature and self._signature.newest_ctime < previous.settled_before

    @asynccontextmanager
    async def scanning(self, failed: dict[str, Exception]) -> AsyncIterator[None]:
        """Allow passes during the block, and send their segments. `failed` holds the errors of the group's nodes, by ID."""
        job = await self._prepare_scan()
        is_small = self._signature is not None
        if is_small or job.filesystem not in TRACKABLE_FILESYSTEMS:
            self._tracks_changes = False
        transfers = [self.transfers[node_id] for node_id in self._bases]
        uploader = ReplicaSegmentUploader(self._spool_dir / SEGMENTS_DIR, transfers, failed)
        async with self._helpers.start_scanner(job, uploader.add) as self._scanner, uploader.uploading():
            yield
        self.changed_bytes = uploader.size
        for transfer in transfers:
            transfer.record_passes([result.parts for result in self._passes])

    async def _prepare_scan(self) -> VolumeScanJob:
        filesystem = await asyncio.to_thread(filesystem_type, self._data_dir.resolve())
        shadows = None
        if await asyncio.to_thread(can_use_shadows, self._data_dir, filesystem, self._spool_dir):
            shadows = shadow_generation_dir(self._data_dir, self._key)
        else:
            await remove_shadows(self._data_dir)  # they would no longer match the index
        self._history.is_slow_path = shadows is None
        self.has_shadows = shadows is not None

        # A joining node keeps its old snapshot if this sync fails.
        joining = {node_id for node_id, snapshot_id in self._bases.items() if snapshot_id in self._indexes}
        return VolumeScanJob(
            data_dir=self._data_dir,
            index=self._index,
            scratch=self._spool_dir,
            snapshot_id=self._sync_id,
            bases=self._bases,
            manifests=self._manifests,
            indexes=self._indexes,
            absent_nodes=sorted(self._replica_ids.difference(self._bases).union(joining)),
            shadows=shadows,
            filesystem=filesystem,
            blocks_services=self._blocks_services,
        )

    async def start_pass(self, *, is_frozen: bool) -> None:
        """Start a pass, and return as soon as it no longer needs the volume."""
        self._is_audit = not is_frozen and self._history.tracker.is_audit_due()
        await self._scanner.start_pass(await self._take_changes(), urgent=is_frozen)

    async def _take_changes(self) -> FilesystemChanges | None:
        if not self._tracks_changes:
            return None
        pids = self._quiescer.iter_writer_pids(self.name)
        return await run_in_thread_shielded(
            lambda: self._history.tracker.take_changes(self._data_dir, pids, audit=self._is_audit)
        )

    async def finish_pass(self) -> VolumeScanPassResult:
        result = await self._scanner.finish_pass()
        if self._tracks_changes:
            self._history.tracker.confirm()
        self._passes.append(result)
        if self._is_audit:  # it is rare, and must not delay the next sync
            self.cpu_seconds = 0.0
        else:
            self.cpu_seconds = (self.cpu_seconds or 0.0) + result.cpu_seconds
        return result

    # -- the snapshot

    def describe_result(self, taken_at: datetime, failed: Mapping[str, Exception]) -> VolumeSyncResult:
        """Describe the snapshot of the passes. Without any, the volume is unchanged and keeps its last snapshot."""
        if not self._passes:
            assert self._history.last_result is not None
            return self._history.last_result._replace(taken_at=taken_at, failed=failed, is_idle=True)
        last = self._passes[-1]
        return VolumeSyncResult(
            taken_at,
            last.size,
            failed,
            self._signature,
            is_idle=not last.parts,
            snapshot_id=self._sync_id,
            settled_before=last.settled_before,
        )

    async def record_snapshot(self, result: VolumeSyncResult) -> ReplicaMetadata:
        """Add the snapshot to the volume's history, which must precede any commit, and return its metadata."""
        if not result.is_idle or self._indexes or self._volume_history.head is None:
            self._volume_history = await self._volumes.record_snapshot(self.name, result.taken_at)
        for transfer in self.transfers.values():
            self._history.logical_time = max(self._history.logical_time, transfer.logical_time)
        return ReplicaMetadata(
            id=result.snapshot_id,
            lineage=self._lineage,
            epoch=self._epoch,
            history=self._volume_history,
            taken_at=result.taken_at,
            size=result.size,
            labels=dict(self._labels),
            logical_time=self._history.advance_logical_time(result.taken_at),
        )

    async def finish(self, result: VolumeSyncResult) -> VolumeSyncResult:
        """End a committed sync. After the final sync of a move, send the index too (index_adoption.py)."""
        if transfer := self.transfers.get(self._next_primary):
            with suppress(*TRANSFER_ERRORS):  # it only saves time
                await transfer.node.send_index(result.snapshot_id, self._index)
        self._history.last_result = result._replace(is_idle=result.is_idle and not result.failed)
        return self._history.last_result
