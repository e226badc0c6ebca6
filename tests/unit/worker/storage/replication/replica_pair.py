"""Provides a source directory and its replica for replication tests."""

import os
import stat
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from worker.host.host import filesystem_type
from worker.runtime.syscalls import open_directory
from worker.storage.replication import scan_session, scanner
from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.change_tracker import VolumeChangeTracker
from worker.storage.replication.index import VolumeIndex, open_volume_index
from worker.storage.replication.manifest import write_file_manifest
from worker.storage.replication.replica_manifest import iter_replica_entries
from worker.storage.replication.scan_session import VolumeScanSession
from worker.storage.replication.shadows import ShadowStore
from worker.storage.replication.steps import ReplicationSegmentWriter

CLOCK_REALTIME_COARSE = 5  # from linux/time.h


class ReplicaPair:
    """Holds a source directory and its replica. A sync consists of several passes, whose steps are then applied."""

    def __init__(self, workdir: Path, tracker: VolumeChangeTracker | None = None) -> None:
        self.workdir = workdir
        self.tracker = tracker
        self.filesystem = filesystem_type(workdir)
        self.source = workdir / "source"
        self.replica = workdir / "copy"
        self.source.mkdir()
        self.replica.mkdir()
        self.on_thaw: Callable[[], None] = lambda: None
        self.snapshots: dict[str, str] = {}  # by the name of the replica's directory
        self._sync_count = 0

    def scan_passes(self, *changes: Callable[[], object], replicas: Sequence[str] = ("copy",)) -> list[list[Path]]:
        """Scan the source once, then again after each of `changes`, the last time as if frozen. Return each pass's segments."""
        self._sync_count += 1
        spool = self.workdir / f"spool{self._sync_count}"
        spool.mkdir()
        passes: list[list[Path]] = [[]]
        segments = ReplicationSegmentWriter(spool, lambda number: passes[-1].append(spool / str(number)))
        segments.backpressure = False
        shadows = None
        if self.filesystem in ("xfs", "btrfs"):
            shadows = ShadowStore(self.workdir / "shadows" / "1", reshares=self.filesystem == "xfs")

        with open_directory(self.source) as root_fd, open_volume_index(self.workdir / "index") as index:
            session = VolumeScanSession(root_fd, index, segments, shadows, spool.name, self.filesystem != "tmpfs")
            bases = {name: self.snapshots.get(name, f"{spool.name}.{name}") for name in replicas}
            manifests = {
                bases[name]: self._list_replica(name, index) for name in replicas if name not in self.snapshots
            }
            session.set_replicas(bases, manifests, {*self.snapshots} - {*replicas})
            try:
                self._run_pass(session, is_frozen=False)
                for number, change in enumerate(changes, 1):
                    change()
                    passes.append([])
                    self._run_pass(session, is_frozen=number == len(changes))
            finally:
                segments.flush()
        self.snapshots |= dict.fromkeys(replicas, spool.name)
        return passes

    def _list_replica(self, name: str, index: VolumeIndex) -> str:
        manifest = self.workdir / f"{name}.manifest"
        with open_directory(self.workdir / name) as fd:
            write_file_manifest(manifest, index.fingerprint_key, iter_replica_entries(fd, index.fingerprint_key))
        return str(manifest)

    def _run_pass(self, session: VolumeScanSession, *, is_frozen: bool) -> None:
        self.last_changes = self.tracker.take_changes(self.source, [os.getpid()]) if self.tracker else None
        self.last_result = session.run_pass(
            self.last_changes, self.on_thaw if is_frozen else lambda: None, is_frozen=is_frozen
        )
        if self.tracker:
            self.tracker.confirm()

    def sync(self) -> None:
        (segments,) = self.scan_passes()
        self.apply([segments])
        for segment in segments:
            segment.unlink()

    def apply(self, passes: list[list[Path]]) -> None:
        for segments in passes:
            apply_spool_files(self.replica, segments)


def skip_timestamp_slack(monkeypatch: pytest.MonkeyPatch) -> None:
    """Settle files as early as possible. Otherwise a fast test would check every file in every pass, and hide missed changes."""

    def flush(root_fd: int) -> scanner.VolumeFlush:
        since = time.time_ns()
        while time.clock_gettime_ns(CLOCK_REALTIME_COARSE) <= since:
            time.sleep(0.001)
        return scanner.flush_volume(root_fd)._replace(since=since)

    monkeypatch.setattr(scan_session, "flush_volume", flush)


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
