"""On real file systems, replicas match byte for byte however the source was written, and a sync reads only what changed."""

import mmap
import os
import random
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.filesystems import MIB, mounted_filesystem
from tests.harness.skips import skip_inapplicable
from tests.unit.worker.storage.replication.replica_pair import ReplicaPair, describe_tree, skip_timestamp_slack
from tests.unit.worker.storage.replication.test_catch_up import check_random_catch_ups
from tests.unit.worker.storage.replication.test_scanner import SimulatedCrash, check_random_syncs
from worker.runtime.syscalls import punch_hole
from worker.storage.replication import shadows, walk
from worker.storage.replication.change_tracker import VolumeChangeTracker

PAGE = 8192
FILE_SIZE = 8 * MIB
SEEDS = int(os.environ.get("SHOAL_SYNC_SEEDS", "3"))


@pytest.fixture(scope="module", params=["xfs", "btrfs", "ext4"])
def filesystem(request: pytest.FixtureRequest) -> Iterator[Path]:
    with TemporaryDirectory(dir="/var/tmp") as directory, mounted_filesystem(Path(directory), request.param) as path:
        yield path


@pytest.fixture
def pair(filesystem: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ReplicaPair]:
    skip_timestamp_slack(monkeypatch)
    monkeypatch.setattr(shadows, "MIN_SHADOWED_SIZE", PAGE)
    monkeypatch.setattr(shadows, "MIN_RESHARED_SIZE", PAGE)
    monkeypatch.setattr(shadows, "TOLERATED_EXTENTS", 0)
    with TemporaryDirectory(dir=filesystem) as directory, closing(VolumeChangeTracker()) as tracker:
        yield ReplicaPair(Path(directory), tracker)


@pytest.fixture
def file(pair: ReplicaPair) -> Path:
    """Return a file that is already replicated."""
    path = pair.source / "directory" / "file"
    path.parent.mkdir()
    path.write_bytes(os.urandom(FILE_SIZE))
    pair.sync()
    pair.sync()
    if pair.last_changes is None:
        pytest.skip("the kernel cannot report changes on this file system")
    return path


def assert_replica_matches(pair: ReplicaPair) -> None:
    source = describe_tree(pair.source)
    replica = describe_tree(pair.replica)
    assert [path for path in {*source, *replica} if source.get(path) != replica.get(path)] == []


def write_page(path: Path, number: int = 100, flags: int = 0) -> None:
    with open(os.open(path, os.O_WRONLY | flags), "wb") as file, mmap.mmap(-1, PAGE) as aligned:
        aligned[:] = os.urandom(PAGE)
        os.pwrite(file.fileno(), aligned, number * PAGE)


def write_directly(path: Path) -> None:
    write_page(path, flags=os.O_DIRECT)


def write_mapped_and_close(path: Path) -> None:
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[MIB : MIB + 8] = os.urandom(8)


def truncate_and_regrow(path: Path) -> None:
    os.truncate(path, MIB + 5)
    os.truncate(path, FILE_SIZE + 7)


def punch_and_preallocate(path: Path) -> None:
    with path.open("r+b") as file:
        punch_hole(file.fileno(), 100, 2 * MIB)
        os.posix_fallocate(file.fileno(), 0, FILE_SIZE + MIB)
    write_page(path)


def rewrite_into_freed_extents(path: Path) -> None:
    for _ in range(3):
        with path.open("wb") as file:
            file.write(os.urandom(FILE_SIZE))
            os.fsync(file.fileno())


def replace_by_rename(path: Path) -> None:
    other = path.with_name("other")
    shutil.copy2(path, other)
    write_page(other)
    shutil.copystat(path, other)
    other.rename(path)


def write_while_directory_is_renamed(path: Path) -> None:
    moved = path.parent.rename(path.parent.with_name("moved"))
    write_page(moved / path.name)
    moved.rename(path.parent)


def write_through_temporary_hard_link(path: Path) -> None:
    link = path.parents[2] / "outside"
    os.link(path, link)
    write_page(link)
    link.unlink()


def write_and_clone(path: Path) -> None:
    write_page(path)
    subprocess.run(["cp", "--reflink=auto", path, path.with_name("clone")], check=True)


@pytest.mark.parametrize(
    "change",
    [
        write_directly,
        write_mapped_and_close,
        truncate_and_regrow,
        punch_and_preallocate,
        rewrite_into_freed_extents,
        replace_by_rename,
        write_while_directory_is_renamed,
        write_through_temporary_hard_link,
        write_and_clone,
    ],
)
def test_change_is_found_by_frozen_and_live_passes(
    pair: ReplicaPair, file: Path, change: Callable[[Path], None]
) -> None:
    pair.apply(pair.scan_passes(lambda: change(file)))
    assert_replica_matches(pair)
    pair.sync()
    change(file)
    pair.sync()
    assert_replica_matches(pair)


def test_writes_to_an_open_mapping_are_replicated(pair: ReplicaPair, file: Path) -> None:
    with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as memory:
        for _ in range(2):
            memory.write(os.urandom(8))
            pair.sync()
            assert_replica_matches(pair)
            pair.apply(pair.scan_passes(lambda: memory.write(os.urandom(8))))
            assert_replica_matches(pair)
            pair.sync()


def test_changes_survive_a_crash_between_shadow_and_index(pair: ReplicaPair, file: Path) -> None:
    def crash() -> None:
        raise SimulatedCrash

    pair.on_thaw = crash
    with pytest.raises(SimulatedCrash):
        pair.scan_passes(lambda: truncate_and_regrow(file))
    pair.sync()
    assert_replica_matches(pair)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_random_changes_and_crashes(pair: ReplicaPair, seed: int) -> None:
    check_random_syncs(pair, random.Random(seed), 15)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_random_catch_ups(pair: ReplicaPair, seed: int) -> None:
    check_random_catch_ups(pair, random.Random(seed), 5)


def test_queue_overflow_causes_a_full_walk(pair: ReplicaPair, file: Path) -> None:
    noise = pair.workdir / "noise"
    noise.touch()
    for number in range(int(Path("/proc/sys/fs/fanotify/max_queued_events").read_text())):
        noise = noise.rename(noise.with_name(str(number)))
    write_page(file)
    pair.sync()
    assert pair.last_changes is None
    assert_replica_matches(pair)
    pair.sync()
    assert pair.last_changes is not None


def test_unchanged_files_are_not_visited(pair: ReplicaPair, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    visited = []
    lstat = walk._try_lstat
    monkeypatch.setattr(walk, "_try_lstat", lambda name, fd: visited.append(name) or lstat(name, fd))
    file.with_name("new").touch()
    pair.sync()
    assert visited == [b"directory", b"new"]


def count_bytes_read() -> int:
    return int(re.findall(r"rchar: (\d+)", Path("/proc/thread-self/io").read_text())[0])


def test_only_changed_blocks_are_read(pair: ReplicaPair, file: Path) -> None:
    if pair.filesystem == "ext4":
        skip_inapplicable("ext4 has no reflinks")
    pair.tracker = None
    write_page(file)
    before = count_bytes_read()
    pair.scan_passes(lambda: write_page(file, 200))
    assert count_bytes_read() - before < FILE_SIZE // 16


def test_log_segment_has_no_shadow_until_it_is_written(pair: ReplicaPair) -> None:
    if pair.filesystem != "xfs":
        skip_inapplicable("only on XFS does a shadow change how blocks are overwritten")
    segment = pair.source / "segment"
    segment.write_bytes(os.urandom(shadows.LOG_SEGMENT_SIZES[0]))
    for is_written in (False, True):
        pair.sync()
        assert_replica_matches(pair)
        assert any(path.is_file() for path in pair.workdir.glob("shadows/*/*")) == is_written
        write_page(segment)


def count_extents(path: Path) -> int:
    return int(re.findall(r": (\d+) extent", subprocess.check_output(["filefrag", "-s", path], text=True))[0])


def test_scattered_writes_do_not_fragment_the_file(pair: ReplicaPair, file: Path) -> None:
    if pair.filesystem != "xfs":
        skip_inapplicable("only XFS can undo fragmentation")
    before = count_extents(file)
    for number in range(10, 1000, 10):
        write_page(file, number)
    assert count_extents(file) > 100
    written = file.stat()
    pair.sync()
    assert count_extents(file) <= before + 20
    assert file.stat().st_ctime_ns == written.st_ctime_ns
    assert_replica_matches(pair)


@pytest.mark.parametrize("tolerated_extents", [0, 1000], ids=["fragmented", "compact"])
def test_file_stays_in_the_page_cache(
    pair: ReplicaPair, file: Path, monkeypatch: pytest.MonkeyPatch, tolerated_extents: int
) -> None:
    monkeypatch.setattr(shadows, "TOLERATED_EXTENTS", tolerated_extents)

    def measure_cached_bytes() -> int:
        with file.open("rb") as opened:  # readahead creates large folios
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            opened.read()
        for number in range(10, 1000, 50):
            write_page(file, number)
        pair.sync()
        return int(subprocess.check_output(["fincore", "-bno", "RES", file]))

    # The kernel may also reclaim pages for its own reasons.
    assert any(measure_cached_bytes() >= FILE_SIZE * 0.95 for _ in range(10))


def test_sync_does_not_alter_pages_that_are_being_sent(pair: ReplicaPair, file: Path) -> None:
    write_page(file)
    expected = file.read_bytes()[100 * PAGE : 101 * PAGE]
    read_fd, write_fd = os.pipe()
    with open(read_fd, "rb") as reader, open(write_fd, "wb"), file.open("rb") as opened:
        os.splice(opened.fileno(), write_fd, PAGE, offset_src=100 * PAGE)
        pair.sync()
        assert reader.read(PAGE) == expected


@pytest.mark.parametrize("flags", [0, os.O_DIRECT], ids=["buffered", "direct"])
def test_concurrent_writer_always_reads_what_it_wrote(pair: ReplicaPair, file: Path, flags: int) -> None:
    expected = bytearray(file.read_bytes())
    stop = threading.Event()

    def write_and_verify() -> None:
        with open(os.open(file, os.O_RDWR | flags), "r+b") as opened, mmap.mmap(-1, PAGE) as page:
            while not stop.wait(0.001):
                offset = random.randrange(100) * 10 * PAGE
                os.preadv(opened.fileno(), [page], offset)
                assert page[:] == expected[offset : offset + PAGE]
                page[:] = expected[offset : offset + PAGE] = os.urandom(PAGE)
                os.pwrite(opened.fileno(), page, offset)

    sync_while_running(pair, write_and_verify, stop)
    assert (pair.replica / "directory/file").read_bytes() == file.read_bytes() == expected


def test_concurrent_mmap_user_always_reads_what_it_wrote(pair: ReplicaPair, file: Path) -> None:
    expected = bytearray(file.read_bytes())
    stop = threading.Event()

    def write_and_verify() -> None:
        with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as memory:
            while not stop.is_set():
                offset = random.randrange(100) * 10 * PAGE
                assert memory[offset : offset + PAGE] == expected[offset : offset + PAGE]
                action = random.randrange(100)
                if action == 0:
                    memory[offset : offset + 8] = expected[offset : offset + 8] = os.urandom(8)
                elif action < 5:
                    expected[offset : offset + 8] = os.urandom(8)
                    os.pwrite(opened.fileno(), expected[offset : offset + 8], offset)
                elif action < 20:  # provokes readahead
                    memory.madvise(mmap.MADV_DONTNEED)
                    os.posix_fadvise(opened.fileno(), offset, MIB, os.POSIX_FADV_DONTNEED)

    sync_while_running(pair, write_and_verify, stop)
    assert (pair.replica / "directory/file").read_bytes() == file.read_bytes() == expected


def sync_while_running(pair: ReplicaPair, write: Callable[[], None], stop: threading.Event) -> None:
    with ThreadPoolExecutor() as executor:
        writer = executor.submit(write)
        try:
            for _ in range(2 * SEEDS):
                pair.sync()
        finally:
            stop.set()
        writer.result()
    pair.sync()
