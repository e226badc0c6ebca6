"""A replica matches its source, even if the source changes during or between passes and steps are applied repeatedly."""

import mmap
import os
import random
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.unit.worker.storage.replication.replica_pair import (
    ReplicaPair,
    apply_spool_files,
    describe_tree,
    skip_timestamp_slack,
)
from worker.runtime import syscalls
from worker.storage.replication import scanner
from worker.storage.replication.index import open_volume_index
from worker.storage.replication.manifest import BLOCK_SIZE


@pytest.fixture
def pair(tmp_path: Path) -> ReplicaPair:
    return ReplicaPair(tmp_path)


@pytest.fixture
def disk_pair() -> Iterator[ReplicaPair]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        pair = ReplicaPair(Path(directory))
        if pair.filesystem == "tmpfs":
            pytest.skip("needs a file system with writeback")
        yield pair


@pytest.mark.needs("root")
def test_all_file_types_and_metadata_are_replicated(pair: ReplicaPair) -> None:
    root = pair.source
    (root / "file").write_bytes(os.urandom(BLOCK_SIZE * 70 + 5))
    os.setxattr(root / "file", "user.colour", b"blue")
    os.chown(root / "file", 999, 998)
    (root / "file").chmod(0o4755)
    os.link(root / "file", root / "again")
    (root / "folder").mkdir(mode=0o750)
    os.mkfifo(root / "folder" / "pipe")
    os.mknod(root / "folder" / "null", 0o666 | stat.S_IFCHR, os.makedev(1, 3))
    (root / "folder" / "out").symlink_to("/etc")
    (root / os.fsdecode(b"\xff\n name")).write_bytes(b"bytes")
    with (root / "sparse").open("wb") as file:
        file.truncate(1 << 30)
        file.seek(BLOCK_SIZE * 1000 + 7)
        file.write(b"here")
    pair.apply(pair.scan_passes())
    assert describe_tree(pair.replica) == describe_tree(pair.source)
    assert (pair.replica / "sparse").stat().st_blocks * 512 < 1 << 20
    assert pair.scan_passes() == [[]]


def test_many_small_files_are_split_into_segments(pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.storage.replication.steps.MAX_SEGMENT_STEPS", 5)
    for name in range(10):
        (pair.source / str(name)).touch()
    (segments,) = pair.scan_passes()
    assert len(segments) == 5
    pair.apply([[segment] for segment in segments])
    assert describe_tree(pair.replica) == describe_tree(pair.source)


def test_symlink_in_replica_is_not_followed(pair: ReplicaPair, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (pair.source / "folder").symlink_to(outside)
    pair.apply(pair.scan_passes())
    (pair.source / "folder").unlink()
    (pair.source / "folder").mkdir()
    (pair.source / "folder" / "file").write_bytes(b"inside")
    segments = pair.scan_passes()
    (pair.replica / "folder").unlink()
    (pair.replica / "folder").symlink_to(outside)
    pair.apply(segments)
    assert not list(outside.iterdir())
    assert (pair.replica / "folder" / "file").read_bytes() == b"inside"


def test_mmap_write_without_timestamp_change_is_replicated(
    disk_pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch
) -> None:
    (disk_pair.source / "file").write_bytes(b"0" * BLOCK_SIZE)
    with (disk_pair.source / "file").open("r+b") as file, mmap.mmap(file.fileno(), BLOCK_SIZE) as memory:
        times: list[int] = []

        def sync(dir_fd: int) -> None:
            syscalls.syncfs(dir_fd)
            memory[0] = 1  # the page is dirty from now on
            times.append(os.fstat(file.fileno()).st_ctime_ns)

        def write() -> None:
            monkeypatch.undo()
            memory[0] = 2
            times.append(os.fstat(file.fileno()).st_ctime_ns)

        monkeypatch.setattr(scanner, "syncfs", sync)
        disk_pair.apply(disk_pair.scan_passes(write))
        assert times[0] == times[1]
        assert (disk_pair.replica / "file").read_bytes()[0] == 2


def test_flush_exposes_later_writes_to_a_dirty_mapped_page(
    disk_pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip_timestamp_slack(monkeypatch)
    (disk_pair.source / "file").write_bytes(b"0" * BLOCK_SIZE)
    with (disk_pair.source / "file").open("r+b") as file, mmap.mmap(file.fileno(), BLOCK_SIZE) as memory:
        for value in (1, 2):
            memory[0] = value
            disk_pair.sync()
            assert (disk_pair.replica / "file").read_bytes()[0] == value


def test_clock_step_invalidates_timestamps(disk_pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch) -> None:
    (disk_pair.source / "file").write_bytes(b"old")
    os.utime(disk_pair.source / "file", ns=(0, 0))
    monkeypatch.setattr(scanner, "_TIMESTAMP_SLACK_NS", -(10**12))
    offsets = iter((0, -(10**12)))
    monkeypatch.setattr(scanner, "_wall_clock_offset", lambda: next(offsets, 0))
    disk_pair.apply(disk_pair.scan_passes())
    with open_volume_index(disk_pair.workdir / "index") as index:
        assert {*index.iter_pending_paths([])} == {b"", b"file"}
    assert not disk_pair.last_result.still


TEMP_ROOT = "/dev/shm"
NAMES = ["a", "b", "a/x", "a/y", "b/x", "b/c", "b/c/z", "d"]


def mutate_randomly(root: Path, rng: random.Random) -> None:
    """Apply one random file system operation, ignoring failures."""
    root = root.resolve()
    target, other = root / rng.choice(NAMES), root / rng.choice(NAMES)
    if any(os.path.realpath(path.parent) != str(path.parent) for path in (target, other)):
        return  # a symlink in the path could escape the directory
    with suppress(OSError, shutil.Error):
        match rng.randrange(10):
            case 0:
                target.mkdir()
            case 1 | 2:
                target.write_bytes(rng.randbytes(rng.randrange(5 * BLOCK_SIZE)))
            case 3 | 4:
                with target.open("r+b") as file:
                    file.seek(rng.randrange(6 * BLOCK_SIZE))
                    file.write(rng.choice([bytes(BLOCK_SIZE), rng.randbytes(10)]))
            case 5:
                os.truncate(target, rng.randrange(6 * BLOCK_SIZE))
            case 6:
                os.link(target, other)
            case 7:
                target.rename(other)
            case 8:
                target.symlink_to(rng.choice(["x", "..", "/tmp"]))
            case 9 if target.is_dir() and not target.is_symlink():
                shutil.rmtree(target)
            case 9:
                target.unlink()


class SimulatedCrash(Exception):
    pass


@settings(deadline=None, max_examples=50, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(0, 2**32))
def test_replicas_match_source_after_random_changes_and_crashes(seed: int) -> None:
    with tempfile.TemporaryDirectory(dir=TEMP_ROOT) as workdir:
        check_random_syncs(ReplicaPair(Path(workdir)), random.Random(seed), 5)


def check_random_syncs(pair: ReplicaPair, rng: random.Random, count: int) -> None:
    """Sync two replicas that miss syncs, are forgotten and crash, from a source that changes and whose scanner crashes."""
    expected = []
    (pair.workdir / "other").mkdir()

    def mutate_source() -> None:
        for _ in range(rng.randrange(12)):
            mutate_randomly(pair.source, rng)

    def thaw() -> None:
        expected.append(describe_tree(pair.source))
        mutate_source()
        if rng.random() < 0.2:
            raise SimulatedCrash

    pair.on_thaw = thaw
    for _ in range(count):
        mutate_source()
        replicas = rng.sample(["copy", "other"], rng.randint(1, 2))
        if rng.random() < 0.1:
            pair.snapshots.pop(replicas[0], None)
        expected.append(describe_tree(pair.source))
        try:
            passes = pair.scan_passes(*[mutate_source] * rng.randrange(3), replicas=replicas)
        except SimulatedCrash:
            continue
        for name in replicas:
            for segments in passes:
                for _ in range(rng.randrange(3)):
                    with suppress(SimulatedCrash):
                        apply_until_killed(pair.workdir / name, segments, rng)
                apply_spool_files(pair.workdir / name, segments)
            assert describe_tree(pair.workdir / name) == expected[-1]


def apply_until_killed(directory: Path, segments: list[Path], rng: random.Random) -> None:
    """Apply the steps, but crash after a random number of calls that modify files."""
    remaining = rng.randrange(30)

    def wrap_with_countdown(name: str) -> object:
        real = getattr(os, name)

        def call(*arguments: object, **options: object) -> object:
            nonlocal remaining
            remaining -= 1
            if remaining < 0:
                raise SimulatedCrash
            return real(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("unlink", "link", "mkdir", "symlink", "pwrite", "ftruncate", "chown", "chmod", "utime", "rmdir"):
            patch.setattr(os, name, wrap_with_countdown(name))
        apply_spool_files(directory, segments)


@pytest.fixture(autouse=True)
def child_umask() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)
