"""Provides a source directory and its replica for replication tests."""

import os
import stat
from collections.abc import Callable
from pathlib import Path

from worker.storage.replication.applier import StepApplier
from worker.storage.replication.reflink import ReflinkSnapshot
from worker.storage.replication.scanner import ScanResult, VolumeScanner
from worker.storage.replication.steps import SegmentWriter
from worker.storage.replication.walk import LiveTree, ScanSource

HASH_KEY = bytes(16)


class ReplicaPair:
    """Holds a source directory and its replica. A run consists of several scan passes, whose steps are then applied."""

    def __init__(self, room: Path, *, timeless: bool = False, meanwhile: Callable[[], None] | None = None) -> None:
        """`after_clone` is called to change the source after the last pass has cloned the files that it needs."""
        self.meanwhile = meanwhile
        self.room = room
        self.timeless = timeless
        self.source, self.copy = room / "source", room / "copy"
        self.source.mkdir()
        self.copy.mkdir()
        self.runs = 0
        self.known: Path | None = None
        self.their = self.look(self.copy)

    def look(self, folder: Path) -> Path:
        """Scan a directory and return the path of its listing file."""
        self.runs += 1
        spool = self.room / f"spool{self.runs}"
        spool.mkdir()
        self._survey(folder, None, [], SegmentWriter(spool, lambda _: None), self.room / f"list{self.runs}")
        return self.room / f"list{self.runs}"

    def _survey(
        self,
        folder: Path,
        known: Path | None,
        others: list[Path],
        spool: SegmentWriter,
        new: Path,
        *,
        cloned: bool = False,
    ) -> ScanResult:
        top = os.open(folder, os.O_RDONLY)
        try:
            source: ScanSource = LiveTree(top)
            if cloned and known and self.meanwhile:
                clones = new.with_suffix(".clones")
                clones.mkdir()
                source = ReflinkSnapshot(top, known, clones)
                self.was = describe_tree(self.source)
                self.meanwhile()
            look = VolumeScanner(source, known, others, spool)
            seen = look.run(
                new, HASH_KEY, sync_fd=top if isinstance(source, LiveTree) else None, ignore_timestamps=self.timeless
            )
            look.close()
            return seen
        finally:
            os.close(top)

    def passes(self, *changes: object) -> list[list[Path]]:
        """Scan the source once, then again after each of `changes`. Return the spool files of each pass."""
        self.runs += 1
        folder = self.room / f"spool{self.runs}"
        folder.mkdir()
        spool = SegmentWriter(folder, lambda _: None)
        spool.backpressure = False
        found, others = [], [self.their]
        for number, change in enumerate((None, *changes)):
            if callable(change):
                change()
            new, before = self.room / f"list{self.runs}.{number}", spool.segment_count
            self.was = describe_tree(self.source)
            last = bool(changes) and number == len(changes)
            self.seen = self._survey(self.source, self.known, others, spool, new, cloned=last)
            found.append([folder / str(part) for part in range(before + 1, spool.segment_count + 1)])
            self.known, others = new, [new]
        self.their = others[0]
        return found

    def apply(self, passes: list[list[Path]]) -> None:
        for parts in passes:
            apply_spool_files(self.copy, parts)


def apply_spool_files(folder: Path, parts: list[Path]) -> None:
    top = os.open(folder, os.O_RDONLY)
    try:
        with StepApplier(top) as applier:
            applier.apply(parts)
    finally:
        os.close(top)


def describe_tree(folder: Path) -> dict[bytes, object]:
    """Return all content and metadata under a directory that a replica must preserve."""
    found: dict[bytes, object] = {}
    names: dict[int, list[bytes]] = {}
    top = os.fsencode(folder)
    for place, folders, files in os.walk(top):
        for name in [b".", *folders, *files]:
            path = os.path.join(place, name)
            status = os.lstat(path)
            if stat.S_ISSOCK(status.st_mode):
                continue
            key = os.path.relpath(path, top)
            is_file = stat.S_ISREG(status.st_mode)
            if is_file:
                names.setdefault(status.st_ino, []).append(key)
            content = Path(os.fsdecode(path)).read_bytes() if is_file else None
            target = os.readlink(path) if stat.S_ISLNK(status.st_mode) else None
            attributes = {
                one: os.getxattr(path, one, follow_symlinks=False) for one in os.listxattr(path, follow_symlinks=False)
            }
            found[key] = (
                status.st_mode,
                status.st_uid,
                status.st_gid,
                status.st_mtime_ns,
                status.st_rdev,
                content,
                target,
                attributes,
            )
    return found | {b"links": sorted(sorted(same) for same in names.values() if len(same) > 1)}
