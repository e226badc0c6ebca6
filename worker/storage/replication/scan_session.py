"""Runs the passes of one sync in the helper process, and keeps the index and the shadows consistent with each other."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from worker.storage.replication.index import CURRENT, VolumeIndex
from worker.storage.replication.manifest import read_file_manifest
from worker.storage.replication.scan_plan import FilesystemChanges, plan_scan
from worker.storage.replication.scanner import VolumeFlush, VolumeScanner, VolumeScanResult, flush_volume
from worker.storage.replication.shadows import ShadowStore
from worker.storage.replication.steps import ReplicationSegmentWriter


@dataclass
class VolumeScanSession:
    """Produces the snapshot `snapshot_id`. Without `flushes`, no file becomes settled."""

    root_fd: int
    index: VolumeIndex
    segments: ReplicationSegmentWriter
    shadows: ShadowStore | None
    snapshot_id: str
    flushes: bool
    backlog_only: bool = False  # see VolumeScanner
    _nodes: list[str] = field(init=False, default_factory=list)
    _snapshots: list[str] = field(init=False, default_factory=list)
    _flush: VolumeFlush | None = field(init=False, default=None)

    def set_replicas(
        self, bases: Mapping[str, str], manifests: Mapping[str, str], absent_nodes: Collection[str]
    ) -> None:
        """Start from the snapshots `bases`, by node ID. `manifests` has a file for each snapshot that the index lacks."""
        self.index.retain_snapshots(bases, absent_nodes)
        for snapshot, path in manifests.items():
            self.index.import_snapshot(snapshot, read_file_manifest(Path(path)))
        self._nodes = [*bases]
        self._snapshots = sorted({*bases.values()})

    @property
    def settled_before(self) -> int:
        return self._flush.since if self._flush else 0

    def run_pass(
        self, changes: FilesystemChanges | None, on_captured: Callable[[], None], *, is_frozen: bool
    ) -> VolumeScanResult:
        """Scan the changed paths, or everything if `changes` is None."""
        if self.flushes and not is_frozen and not self.backlog_only:
            self._flush = flush_volume(self.root_fd)
        only = plan_scan(self.root_fd, self.index, self._snapshots, changes) if changes else None
        scanner = VolumeScanner(
            self.root_fd,
            self.index,
            self._snapshots,
            self.segments,
            self.shadows,
            self._flush,
            backlog_only=self.backlog_only,
        )
        result = scanner.run(only, on_captured, is_frozen=is_frozen)

        self.index.commit(self.snapshot_id, self._nodes)
        if self.shadows is not None:
            self.shadows.commit()
        self._snapshots = [CURRENT]
        return result
