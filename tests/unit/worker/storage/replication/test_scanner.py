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

from tests.unit.worker.storage.replication.replica_pair import ReplicaPair, apply_spool_files, describe_tree
from worker.host.host import filesystem_type
from worker.runtime import syscalls
from worker.storage.replication import scanner
from worker.storage.replication.manifest import BLOCK_SIZE, ManifestReader
from worker.storage.replication.reflink import supports_reflink


@pytest.fixture
def pair(tmp_path: Path) -> ReplicaPair:
    return ReplicaPair(tmp_path)


def test_all_file_types_and_metadata_are_replicated(pair: ReplicaPair) -> None:
    top = pair.source
    (top / "file").write_bytes(os.urandom(BLOCK_SIZE * 70 + 5))
    os.setxattr(top / "file", "user.colour", b"blue")
    os.chown(top / "file", 999, 998)
    (top / "file").chmod(0o4755)
    os.link(top / "file", top / "again")
    (top / "folder").mkdir(mode=0o750)
    os.mkfifo(top / "folder" / "pipe")
    os.mknod(top / "folder" / "null", 0o666 | stat.S_IFCHR, os.makedev(1, 3))
    (top / "folder" / "out").symlink_to("/etc")
    (top / os.fsdecode(b"\xff\n name")).write_bytes(b"bytes")
    with (top / "sparse").open("wb") as file:
        file.truncate(1 << 30)
        file.seek(BLOCK_SIZE * 1000 + 7)
        file.write(b"here")
    pair.apply(pair.passes())
    assert describe_tree(pair.copy) == describe_tree(pair.source)
    assert (pair.copy / "sparse").stat().st_blocks * 512 < 1 << 20
    assert pair.passes() == [[]]


def test_symlink_in_replica_is_not_followed(pair: ReplicaPair, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (pair.source / "folder").symlink_to(outside)
    pair.apply(pair.passes())
    (pair.source / "folder").unlink()
    (pair.source / "folder").mkdir()
    (pair.source / "folder" / "file").write_bytes(b"inside")
    parts = pair.passes()
    (pair.copy / "folder").unlink()
    (pair.copy / "folder").symlink_to(outside)
    pair.apply(parts)
    assert not list(outside.iterdir())
    assert (pair.copy / "folder" / "file").read_bytes() == b"inside"


def test_mmap_write_without_timestamp_change_is_replicated(pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch) -> None:
    (pair.source / "file").write_bytes(b"0" * BLOCK_SIZE)
    with (pair.source / "file").open("r+b") as file, mmap.mmap(file.fileno(), BLOCK_SIZE) as memory:
        times: list[int] = []

        def sync(folder: int) -> None:
            syscalls.syncfs(folder)
            memory[0] = 1  # the page is dirty from now on
            times.append(os.fstat(file.fileno()).st_ctime_ns)

        def write() -> None:
            monkeypatch.undo()
            memory[0] = 2
            times.append(os.fstat(file.fileno()).st_ctime_ns)

        monkeypatch.setattr(scanner, "syncfs", sync)
        pair.apply(pair.passes(write))
        assert times[0] == times[1]
        assert (pair.copy / "file").read_bytes()[0] == 2


def test_clock_step_invalidates_timestamps(pair: ReplicaPair, monkeypatch: pytest.MonkeyPatch) -> None:
    (pair.source / "file").write_bytes(b"old")
    os.utime(pair.source / "file", ns=(0, 0))
    ahead = iter((0, -(10**12)))
    monkeypatch.setattr(scanner, "_wall_clock_offset", lambda: next(ahead, 0))
    pair.apply(pair.passes())
    assert pair.known is not None
    assert (ManifestReader(pair.known).since, pair.seen.still) == (0, False)


TEMP_ROOT = "/dev/shm"
NAMES = ["a", "b", "a/x", "a/y", "b/x", "b/c", "b/c/z", "d"]


def mutate_randomly(top: Path, dice: random.Random) -> None:
    """Apply one random file system operation, ignoring failures."""
    top = top.resolve()
    one, other = top / dice.choice(NAMES), top / dice.choice(NAMES)
    if any(os.path.realpath(path.parent) != str(path.parent) for path in (one, other)):
        return  # a symlink in the path could escape the directory
    with suppress(OSError, shutil.Error):
        match dice.randrange(10):
            case 0:
                one.mkdir()
            case 1 | 2:
                one.write_bytes(dice.randbytes(dice.randrange(5 * BLOCK_SIZE)))
            case 3 | 4:
                with one.open("r+b") as file:
                    file.seek(dice.randrange(6 * BLOCK_SIZE))
                    file.write(dice.choice([bytes(BLOCK_SIZE), dice.randbytes(10)]))
            case 5:
                os.truncate(one, dice.randrange(6 * BLOCK_SIZE))
            case 6:
                os.link(one, other)
            case 7:
                one.rename(other)
            case 8:
                one.symlink_to(dice.choice(["x", "..", "/tmp"]))
            case 9 if one.is_dir() and not one.is_symlink():
                shutil.rmtree(one)
            case 9:
                one.unlink()


class SimulatedCrash(Exception):
    pass


@settings(deadline=None, max_examples=50, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(0, 2**32), st.booleans())
def test_replica_matches_source_after_random_changes_and_crashes(seed: int, clones: bool) -> None:
    dice = random.Random(seed)

    def mutate_source() -> None:
        for _ in range(dice.randrange(12)):
            mutate_randomly(pair.source, dice)

    with tempfile.TemporaryDirectory(dir=TEMP_ROOT) as room, pytest.MonkeyPatch.context() as patch:
        if not supports_reflink(Path(room)):
            patch.setattr(
                "worker.storage.replication.reflink.reflink_file",
                lambda file, path: path.write_bytes(read_descriptor(file)),
            )
        timeless = filesystem_type(Path(room)) == "tmpfs"
        pair = ReplicaPair(Path(room), timeless=timeless, meanwhile=mutate_source if clones else None)
        for _ in range(3):
            mutate_source()
            passes = pair.passes(*[mutate_source] * dice.randrange(3))
            for parts in passes:
                for _ in range(dice.randrange(3)):
                    with suppress(SimulatedCrash):
                        apply_until_killed(pair.copy, parts, dice)
                apply_spool_files(pair.copy, parts)
            assert describe_tree(pair.copy) == pair.was


def read_descriptor(file: int) -> bytes:
    return os.pread(file, os.fstat(file).st_size, 0)


def apply_until_killed(folder: Path, parts: list[Path], dice: random.Random) -> None:
    """Apply the steps, but crash after a random number of calls that modify files."""
    left = dice.randrange(30)

    def wrap_with_countdown(name: str) -> object:
        real = getattr(os, name)

        def call(*arguments: object, **options: object) -> object:
            nonlocal left
            left -= 1
            if left < 0:
                raise SimulatedCrash
            return real(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("unlink", "link", "mkdir", "symlink", "pwrite", "ftruncate", "chown", "chmod", "utime", "rmdir"):
            patch.setattr(os, name, wrap_with_countdown(name))
        apply_spool_files(folder, parts)


@pytest.fixture(autouse=True)
def as_the_child() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)
