"""Tests the incremental sync of a build context into a mirror.

After any change, the daemon's mirror must match an unpacked archive of the directory.
"""

import errno
import os
import random
import shutil
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from cli.build.directory import TAR_END, BuildContextDirectory
from common.errors import InvalidArgument
from common.fs.local_files import is_mtime_reliable
from common.protocol.context_transfer import encode_transfer_header, encode_transfer_record
from tests.harness.mirror_client import IncrementalBuildContext
from tests.harness.wait import until
from worker.builder.contexts import _drop_excluded
from worker.builder.files import mirror
from worker.images.layer_io import extract_tar
from worker.images.tar.extractor import TarExtractOptions


class FakeDaemon:
    """Holds a mirror. `request_sizes` holds the size of each transfer, and `on_conflict` is called whenever one lacks contents."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.directory, self.files = folder, folder / "files"
        self.request_sizes: list[int] = []
        self.on_conflict: Callable[[], object] = lambda: None
        self.cut = 0  # bytes dropped from the end of a content transfer

    def update(self, data: bytes) -> Mapping[str, Any]:
        self.request_sizes.append(len(data))
        transfer = data[: len(data) - self.cut * (len(self.request_sizes) > 1)]
        response = mirror.update({"folder": str(self.directory), "client": "shoal", "now": 0}, iter([transfer]))
        if "wanted" in response:
            self.on_conflict()
        return response

    def sync_from(self, source: Path) -> str:
        self.request_sizes = []
        return IncrementalBuildContext(BuildContextDirectory(str(source))).sync(self.update)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source/d").mkdir(parents=True)
    for name, content in (("Dockerfile", "FROM scratch"), ("d/one", "1" * 5000), ("d/two", "2" * 5000)):
        (tmp_path / "source" / name).write_text(content)
    return tmp_path / "source"


@pytest.fixture
def daemon(tmp_path: Path) -> FakeDaemon:
    return FakeDaemon(tmp_path / "mirror")


def _describe_tree(root: Path) -> dict[str, tuple[object, ...]]:
    tree, names = {}, dict[int, str]()
    for path in sorted(root.rglob("*")):
        status, name = path.lstat(), str(path.relative_to(root))
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and os.readlink(path)
        tree[name] = status.st_mode, status.st_uid, content, names.setdefault(status.st_ino, name)
    return tree


def _unpack_archive(source: Path, destination: Path) -> Path:
    shutil.rmtree(destination, ignore_errors=True)
    destination.mkdir()
    mask = os.umask(0o022)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("worker.images.layer_io.syncfs", lambda _: None)
            extract_tar(
                iter([b"".join([*BuildContextDirectory(str(source)).tar_members(), TAR_END])]),
                destination,
                TarExtractOptions(whiteouts=False),
                create=False,
            )
    finally:
        os.umask(mask)
    _drop_excluded(destination, "Dockerfile")
    return destination


def _wait_for_ctime_tick(source: Path) -> None:
    until(
        lambda: all(is_mtime_reliable(path.lstat().st_ctime_ns, time.time_ns()) for path in source.rglob("*")),
        "the ctime clock to tick",
    )


def _overwrite(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    os.utime(path, (1_700_000_000, 1_700_000_000))


def _random_changes(rng: random.Random, root: Path) -> Iterator[Callable[[], object]]:
    def path() -> Path:
        return root.joinpath(*rng.choices("abd", k=rng.randint(1, 3)))

    rules = ["a", "d", "!d/a", "!a/b/d", "*/b", "Dockerfile", ".dockerignore"]
    yield from [lambda: _overwrite(path(), rng.randbytes(rng.choice([0, 4, 4, 4])))] * 4
    yield from [lambda: path().mkdir(0o750, parents=True), lambda: path().rename(path())] * 2
    yield lambda: path().unlink()
    yield lambda: shutil.rmtree(path())
    yield lambda: path().chmod(rng.choice([0o700, 0o4755, 0o1777]))
    yield lambda: path().symlink_to(rng.choice("abd"))
    yield lambda: os.link(
        next(candidate for candidate in (path(), path(), root / "Dockerfile") if _is_regular_file(candidate)), path()
    )
    yield lambda: (root / ".dockerignore").write_text("\n".join(rng.sample(rules, 3)))


def _is_regular_file(path: Path) -> bool:
    return stat.S_ISREG(path.lstat().st_mode)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.needs("root")
def test_mirror_matches_unpacked_archive_after_random_changes(
    source: Path, daemon: FakeDaemon, tmp_path: Path, seed: int
) -> None:
    rng = random.Random(seed)
    changes, trees = [*_random_changes(rng, source)], {}
    for _ in range(60):
        for change in rng.choices(changes, k=5):
            with suppress(OSError):
                change()
        if rng.random() < 0.3:
            _wait_for_ctime_tick(source)
        identity, tree = daemon.sync_from(source), _describe_tree(daemon.files)
        assert tree == _describe_tree(_unpack_archive(source, tmp_path / "unpacked"))
        assert trees.setdefault(identity, tree) == tree


@pytest.mark.needs("root")
def test_only_changed_files_are_sent(source: Path, daemon: FakeDaemon) -> None:
    _overwrite(source / "d/one", b"1" * 5000)
    _wait_for_ctime_tick(source)
    first = daemon.sync_from(source)
    assert daemon.request_sizes[1] > 10_000
    assert daemon.sync_from(source) == first
    assert len(daemon.request_sizes) == 1
    _overwrite(source / "d/one", b"3" * 5000)
    assert daemon.sync_from(source) != first
    assert 5000 < daemon.request_sizes[1] < 10_000
    assert (daemon.files / "d/one").read_bytes() == b"3" * 5000


@pytest.mark.needs("root")
def test_sync_survives_prune_between_listing_and_upload(source: Path, daemon: FakeDaemon) -> None:
    _wait_for_ctime_tick(source)
    daemon.sync_from(source)
    (source / "new").write_text("new")
    daemon.on_conflict = lambda: (shutil.rmtree(daemon.directory), daemon.directory.mkdir())
    daemon.sync_from(source)
    assert _describe_tree(daemon.files) == _describe_tree(source)


@pytest.mark.parametrize("failure", ["cut", "full"])
@pytest.mark.needs("root")
def test_mirror_is_discarded_after_interrupted_transfer(source: Path, daemon: FakeDaemon, failure: str) -> None:
    """The mirror is not trusted even for its previous listing, which a second client may send."""

    def raise_enospc(*_: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    _wait_for_ctime_tick(source)
    first_client = IncrementalBuildContext(BuildContextDirectory(str(source)))
    first_client.sync(daemon.update)
    other = shutil.copytree(source, source.with_name("other"))
    (other / "d/two").write_text("x" * 5000)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*((daemon, "cut", 100) if failure == "cut" else (os, "pwrite", raise_enospc)))
        with pytest.raises((InvalidArgument, OSError), match=r"before it was complete|full"):
            daemon.sync_from(other)
    assert not [*daemon.directory.iterdir()]
    first_client.sync(daemon.update)
    assert _describe_tree(daemon.files) == _describe_tree(source)


@pytest.mark.parametrize("client", ["shoal", "buildkit"])
@pytest.mark.parametrize(
    "listing",
    [
        b"\0\0\0\x09cut",
        encode_transfer_record(b"short"),
        encode_transfer_record(b"\x10\x01"),
        encode_transfer_record(b"\x12\x02\x08\x01"),
    ],
)
def test_malformed_listing_is_rejected(daemon: FakeDaemon, client: str, listing: bytes) -> None:
    with pytest.raises(InvalidArgument, match="invalid file listing from the client"):
        mirror.update(
            {"folder": str(daemon.directory), "client": client, "now": 0}, iter([encode_transfer_header(listing, ())])
        )


def test_timestamp_is_trusted_only_after_its_clock_tick_has_passed() -> None:
    second = 10**9
    assert not is_mtime_reliable(5 * second + 1, 5 * second + 4_000_000)
    assert is_mtime_reliable(5 * second + 1, 6 * second)
    assert not is_mtime_reliable(5 * second, 6 * second)
    assert is_mtime_reliable(5 * second, 8 * second)
