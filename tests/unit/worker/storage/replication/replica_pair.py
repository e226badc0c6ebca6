"""Provides a source directory and its replica for replication tests."""

import os
import stat
from collections.abc import Callable
from pathlib import Path

from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.reflink import ReflinkSnapshot
from worker.storage.replication.scanner import VolumeScanner, VolumeScanResult
from worker.storage.replication.steps import ReplicationSegmentWriter
from worker.storage.replication.walk import LiveDirectoryTree, VolumeScanSource

HASH_KEY = bytes(16)


class ReplicaPair:
    """Holds a source directory and its replica. A run consists of several scan passes, whose steps are then applied."""

    def __init__(
        self, room: Path, *, ignore_timestamps: bool = False, after_clone: Callable[[], None] | None = None
    ) -> None:
        """`after_clone` is called to change the source after the last pass has cloned the files that it needs."""
        self.after_clone = after_clone
        self.workdir = room
        self.ignore_timestamps = ignore_timestamps
        self.source, self.replica = room / "source", room / "copy"
        self.source.mkdir()
        self.replica.mkdir()
        self.runs = 0
        self.source_manifest: Path | None = None
        self.replica_manifest = self.scan_directory(self.replica)

    def scan_directory(self, directory: Path) -> Path:
        """Scan a directory and return the path of its listing file."""
        self.runs += 1
        spool = self.workdir / f"spool{self.runs}"
        spool.mkdir()
        self._run_scanner(
            directory, None, [], ReplicationSegmentWriter(spool, lambda _: None), self.workdir / f"list{self.runs}"
        )
        return self.workdir / f"list{self.runs}"

    def _run_scanner(
        self,
        directory: Path,
        previous: Path | None,
        replica_manifests: list[Path],
        spool: ReplicationSegmentWriter,
        manifest: Path,
        *,
        cloned: bool = False,
    ) -> VolumeScanResult:
        root_fd = os.open(directory, os.O_RDONLY)
        try:
            source: VolumeScanSource = LiveDirectoryTree(root_fd)
            if cloned and previous and self.after_clone:
                clones = manifest.with_suffix(".clones")
                clones.mkdir()
                source = ReflinkSnapshot(root_fd, previous, clones)
                self.scanned_tree = describe_tree(self.source)
                self.after_clone()
            scanner = VolumeScanner(source, previous, replica_manifests, spool)
            result = scanner.run(
                manifest,
                HASH_KEY,
                sync_fd=root_fd if isinstance(source, LiveDirectoryTree) else None,
                ignore_timestamps=self.ignore_timestamps,
            )
            scanner.close()
            return result
        finally:
            os.close(root_fd)

    def scan_passes(self, *changes: object) -> list[list[Path]]:
        """Scan the source once, then again after each of `changes`. Return the spool files of each pass."""
        self.runs += 1
        directory = self.workdir / f"spool{self.runs}"
        directory.mkdir()
        spool = ReplicationSegmentWriter(directory, lambda _: None)
        spool.backpressure = False
        passes, replica_manifests = [], [self.replica_manifest]
        for number, change in enumerate((None, *changes)):
            if callable(change):
                change()
            manifest, before = self.workdir / f"list{self.runs}.{number}", spool.segment_count
            self.scanned_tree = describe_tree(self.source)
            is_last = bool(changes) and number == len(changes)
            self.last_result = self._run_scanner(
                self.source, self.source_manifest, replica_manifests, spool, manifest, cloned=is_last
            )
            passes.append([directory / str(segment) for segment in range(before + 1, spool.segment_count + 1)])
            self.source_manifest, replica_manifests = manifest, [manifest]
        self.replica_manifest = replica_manifests[0]
        return passes

    def apply(self, passes: list[list[Path]]) -> None:
        for segments in passes:
            apply_spool_files(self.replica, segments)


def apply_spool_files(directory: Path, segments: list[Path]) -> None:
    root_fd = os.open(directory, os.O_RDONLY)
    try:
        with ReplicationStepApplier(root_fd) as applier:
            applier.apply(segments)
    finally:
        os.close(root_fd)


def describe_tree(directory: Path) -> dict[bytes, object]:
    """Return all content and metadata under a directory that a replica must preserve."""
    tree: dict[bytes, object] = {}
    names: dict[int, list[bytes]] = {}
    root = os.fsencode(directory)
    for parent, subdirectories, files in os.walk(root):
        for name in [b".", *subdirectories, *files]:
            path = os.path.join(parent, name)
            status = os.lstat(path)
            if stat.S_ISSOCK(status.st_mode):
                continue
            key = os.path.relpath(path, root)
            is_file = stat.S_ISREG(status.st_mode)
            if is_file:
                names.setdefault(status.st_ino, []).append(key)
            content = Path(os.fsdecode(path)).read_bytes() if is_file else None
            target = os.readlink(path) if stat.S_ISLNK(status.st_mode) else None
            xattrs = {
                attribute: os.getxattr(path, attribute, follow_symlinks=False)
                for attribute in os.listxattr(path, follow_symlinks=False)
            }
            tree[key] = (
                status.st_mode,
                status.st_uid,
                status.st_gid,
                status.st_mtime_ns,
                status.st_rdev,
                content,
                target,
                xattrs,
            )
    return tree | {b"links": sorted(sorted(links) for links in names.values() if len(links) > 1)}
