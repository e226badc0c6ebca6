"""Tests that the frozen pass of a backup visits only the changed paths, and still makes an exact copy."""

import mmap
import os
import random
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

import pytest

from common.settings import DaemonSettings
from tests.harness.filesystems import mounted_filesystem
from tests.harness.wait import until
from tests.integration.backups.test_backup_staging import change_randomly
from tests.unit.worker.storage.replication.replica_pair import CLOCK_REALTIME_COARSE, describe_tree
from worker.host.events import EventBus
from worker.storage.backups import mirror as mirror_module
from worker.storage.backups import staging
from worker.storage.backups.mirror import VolumeMirror
from worker.storage.replication.change_tracker import VolumeChangeTracker
from worker.storage.replication.walk import DirectoryWalkEntry, walk_tree
from worker.volumes.local import LocalVolumeStore

IDLE_FILES = 30
PAGE = 4096


def read_file_clock() -> int:
    return time.clock_gettime_ns(CLOCK_REALTIME_COARSE)


class TrackedVolume:
    """Holds a volume and its mirror, and records the paths that the last pass visited."""

    def __init__(self, directory: Path, tracker: VolumeChangeTracker) -> None:
        self.source = directory / "source"
        self.copy = directory / "copy"
        self.visited: list[bytes] = []
        self.on_visit: Callable[[], object] = lambda: None
        self.tracker = tracker
        self.copy.mkdir()
        self._mirror = VolumeMirror(self.source, self.copy, reflink=directory.parent.name != "ext4", tracker=tracker)

        idle = [f"source/idle/{number}" for number in range(IDLE_FILES)]
        for name in ["source/file", "source/dir/sub/file", "source/dir/linked", "outside/sub/file", *idle]:
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_bytes(os.urandom(2 * PAGE))
        os.link(self.source / "dir/linked", self.source / "link")
        os.link(self.source / "dir/linked", directory / "link")

    def walk(self, *arguments: Any) -> Iterator[DirectoryWalkEntry]:
        for item in walk_tree(*arguments):
            self.visited.append(item.path)
            yield item
            self.on_visit()

    def run_pass(self, *, is_frozen: bool) -> None:
        self.visited.clear()
        self._mirror.update(is_frozen=is_frozen, writer_pids=[os.getpid()])

    def settle(self) -> None:
        """Run live passes until only the tracker can reveal a change."""
        now = time.time_ns()
        until(lambda: read_file_clock() > now, "all timestamps are in the past")
        for _ in range(3):
            self.run_pass(is_frozen=False)

    def check_frozen_pass(self, *, idle_visits: int = 0) -> None:
        self.run_pass(is_frozen=True)
        assert describe_tree(self.copy) == describe_tree(self.source)
        assert sum(path.startswith(b"idle/") for path in self.visited) == idle_visits


@pytest.fixture(scope="module", params=["ext4", "xfs", "btrfs"])
def disk(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with mounted_filesystem(tmp_path_factory.mktemp("disk"), request.param) as directory:
        yield directory


@pytest.fixture
def volume(disk: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[TrackedVolume]:
    monkeypatch.setattr(mirror_module, "_MIN_TRACKED_PATHS", 1)
    monkeypatch.setattr(mirror_module, "_TIMESTAMP_SLACK_NS", 0)
    monkeypatch.setattr(mirror_module, "time", SimpleNamespace(time_ns=read_file_clock))
    with TemporaryDirectory(dir=disk) as directory, closing(VolumeChangeTracker()) as tracker:
        volume = TrackedVolume(Path(directory), tracker)
        monkeypatch.setattr(mirror_module, "walk_tree", volume.walk)
        volume.settle()
        yield volume


def write_directly(source: Path) -> None:
    fd = os.open(source / "file", os.O_WRONLY | os.O_DIRECT)
    with open(fd, "wb", buffering=0) as file, mmap.mmap(-1, PAGE) as aligned:
        file.write(aligned)


def replace_directory(source: Path) -> None:
    (source / "dir").rename(source / "old")
    (source / "../outside").rename(source / "dir")


CHANGES: dict[str, Callable[[Path], object]] = {
    "direct I/O": write_directly,
    "truncation": lambda source: os.truncate(source / "file", 5),
    "owner": lambda source: os.chown(source / "dir/sub", 7, 8),
    "mtime": lambda source: os.utime(source / "file", (1, 1)),
    "xattr": lambda source: os.setxattr(source / "file", "user.tag", b"new"),
    "new hard link": lambda source: os.link(source / "file", source / "dir/first"),
    "write to a hard link": lambda source: (source / "link").write_text("new"),
    "write to an outside hard link": lambda source: (source / "../link").write_text("new"),
    "replaced hard link": lambda source: (source / "file").rename(source / "dir/linked"),
    "deleted file": lambda source: (source / "file").unlink(),
    "deleted directory": lambda source: shutil.rmtree(source / "dir"),
    "renamed directory": lambda source: (source / "dir").rename(source / "renamed"),
    "directory moved out": lambda source: (source / "dir").rename(source / "../moved"),
    "replaced directory": replace_directory,
}


@pytest.mark.parametrize("change", CHANGES)
def test_change_is_copied_without_visiting_idle_files(volume: TrackedVolume, change: str) -> None:
    CHANGES[change](volume.source)
    volume.check_frozen_pass()


def test_write_visits_only_the_file_and_its_ancestors(volume: TrackedVolume) -> None:
    (volume.source / "dir/sub/file").write_text("new")
    volume.check_frozen_pass()
    assert volume.visited == [b"", b"dir", b"dir/sub", b"dir/sub/file"]


def test_mmap_writes_are_copied_while_mapped_and_afterwards(volume: TrackedVolume) -> None:
    with (volume.source / "file").open("r+b") as file, mmap.mmap(file.fileno(), PAGE) as memory:
        for _ in range(2):  # the second write finds the page dirty
            memory[0] ^= 1
            volume.check_frozen_pass()
        volume.settle()
        memory[0] ^= 1
    volume.check_frozen_pass()


def test_random_changes_during_and_after_live_passes_are_copied(volume: TrackedVolume) -> None:
    chance = random.Random(1)

    def change_paths() -> None:
        for _ in range(6):
            change_randomly(volume.source, chance)

    for _ in range(60):
        volume.on_visit = change_paths
        volume.run_pass(is_frozen=False)
        volume.on_visit = lambda: None
        volume.check_frozen_pass()


def test_directory_that_is_absent_during_a_live_pass_is_copied_again(volume: TrackedVolume) -> None:
    directory = volume.source / "dir"
    directory.chmod(0o700)
    volume.on_visit = lambda: directory.exists() and directory.rename(volume.source / "away")
    volume.run_pass(is_frozen=False)
    volume.on_visit = lambda: None
    (volume.source / "away").rename(directory)
    volume.check_frozen_pass()


def test_queue_overflow_falls_back_to_a_full_walk(volume: TrackedVolume) -> None:
    noise = volume.source.parent / "link"
    for number in range(int(Path("/proc/sys/fs/fanotify/max_queued_events").read_text())):
        noise = noise.rename(noise.with_name(str(number)))
    (volume.source / "file").write_text("its event is lost")
    volume.check_frozen_pass(idle_visits=IDLE_FILES)


def test_kernel_that_cannot_track_falls_back_to_a_full_walk(
    volume: TrackedVolume, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.storage.replication.change_tracker._MARK_FLAGS", 0)  # fails with EINVAL
    volume.tracker.close()
    volume.settle()
    (volume.source / "file").write_text("new")
    volume.check_frozen_pass(idle_visits=IDLE_FILES)


async def test_staging_process_tracks_a_large_volume_and_its_writers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_pass = staging.run_mirror_pass
    catch_up_requests: list[bool] = []

    async def write_and_run_pass(mirror: Any, kind: str, *arguments: Any) -> bool:
        if kind == "frozen":
            memory[0] = 1
        catch_up_requests.append(await run_pass(mirror, kind, *arguments))
        return catch_up_requests[-1]

    monkeypatch.setattr(staging, "run_mirror_pass", write_and_run_pass)
    quiescer: Any = SimpleNamespace(quiesced=lambda _: nullcontext([]), iter_writer_pids=lambda _: [os.getpid()])
    with mounted_filesystem(tmp_path, "ext4") as disk:
        volumes = LocalVolumeStore(DaemonSettings(root=disk), EventBus())
        await volumes.load_and_recover()
        data = Path((await volumes.create("db")).mountpoint)
        (data / "table").write_bytes(bytes(PAGE))
        for number in range(mirror_module._MIN_TRACKED_PATHS):
            (data / str(number)).touch()
        settled_at = time.time_ns() + mirror_module._TIMESTAMP_SLACK_NS
        until(lambda: time.time_ns() > settled_at, "the files count as settled")

        with (data / "table").open("r+b") as file, mmap.mmap(file.fileno(), PAGE) as memory:
            async with staging.stage_volume_for_backup(volumes, quiescer, "db", lambda _: nullcontext(True)) as staged:
                assert describe_tree(staged.directory) == describe_tree(data)
    assert catch_up_requests == [False, True, False, False]
