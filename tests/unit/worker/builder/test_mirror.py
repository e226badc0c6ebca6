"""Tests incremental context sync for `shoal build`.

After any change, the daemon's mirror must match an unpacked archive of the directory.
"""

import errno
import os
import random
import shutil
import stat
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from cli.api.errors import ApiError
from cli.build.directory import TAR_END, ContextDirectory
from cli.build.incremental import IncrementalContext
from common.errors import InvalidArgument
from common.protocol.context_transfer import encode_record, encode_transfer_header, is_timestamp_reliable
from tests.harness.wait import until
from worker.builder.contexts import _drop_excluded
from worker.builder.files import mirror
from worker.images.layer_io import extract_tar
from worker.images.tar.extractor import ExtractOptions


class FakeDaemon:
    """Emulates the sync endpoint. `request_sizes` holds the size of each request, and `on_conflict` is called before each 409 response."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.folder, self.files = folder, folder / "files"
        self.sent: list[int] = []
        self.meanwhile: Callable[[], object] = lambda: None
        self.cut = 0  # bytes dropped from the end of a content transfer

    def stream(self, *_: str, body: Iterable[bytes], **__: Any) -> str:
        data = b"".join(body)
        self.sent.append(len(data))
        transfer = data[4 + int.from_bytes(data[:4], "big") : len(data) - self.cut * (len(self.sent) > 1)]
        answer = mirror.update({"folder": str(self.folder), "client": "shoal", "now": 0}, iter([transfer]))
        if "wanted" in answer:
            self.meanwhile()
            raise ApiError(409, "lacking", response_body={"Wanted": answer["wanted"]})
        return str(answer["identity"])

    def take(self, source: Path) -> Any:
        self.sent = []
        return IncrementalContext(ContextDirectory(str(source))).start_build(self, {}, {})  # type: ignore[arg-type]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source/d").mkdir(parents=True)
    for name, content in (("Dockerfile", "FROM scratch"), ("d/one", "1" * 5000), ("d/two", "2" * 5000)):
        (tmp_path / "source" / name).write_text(content)
    return tmp_path / "source"


@pytest.fixture
def daemon(tmp_path: Path) -> FakeDaemon:
    return FakeDaemon(tmp_path / "mirror")


def _describe_tree(top: Path) -> dict[str, tuple[object, ...]]:
    found, names = {}, dict[int, str]()
    for path in sorted(top.rglob("*")):
        status, name = path.lstat(), str(path.relative_to(top))
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and os.readlink(path)
        found[name] = status.st_mode, status.st_uid, content, names.setdefault(status.st_ino, name)
    return found


def _unpack_archive(source: Path, into: Path) -> Path:
    shutil.rmtree(into, ignore_errors=True)
    into.mkdir()
    mask = os.umask(0o022)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("worker.images.layer_io.syncfs", lambda _: None)
            extract_tar(
                iter([b"".join([*ContextDirectory(str(source)).tar_members(), TAR_END])]),
                into,
                ExtractOptions(whiteouts=False),
                create=False,
            )
    finally:
        os.umask(mask)
    _drop_excluded(into, "Dockerfile")
    return into


def _wait_for_ctime_tick(source: Path) -> None:
    until(
        lambda: all(is_timestamp_reliable(path.lstat().st_ctime_ns, time.time_ns()) for path in source.rglob("*")),
        "the ctime clock to tick",
    )


def _overwrite(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    os.utime(path, (1_700_000_000, 1_700_000_000))


def _random_changes(chance: random.Random, top: Path) -> Iterator[Callable[[], object]]:
    def path() -> Path:
        return top.joinpath(*chance.choices("abd", k=chance.randint(1, 3)))

    rules = ["a", "d", "!d/a", "!a/b/d", "*/b", "Dockerfile", ".dockerignore"]
    yield from [lambda: _overwrite(path(), chance.randbytes(chance.choice([0, 4, 4, 4])))] * 4
    yield from [lambda: path().mkdir(0o750, parents=True), lambda: path().rename(path())] * 2
    yield lambda: path().unlink()
    yield lambda: shutil.rmtree(path())
    yield lambda: path().chmod(chance.choice([0o700, 0o4755, 0o1777]))
    yield lambda: path().symlink_to(chance.choice("abd"))
    yield lambda: os.link(next(one for one in (path(), path(), top / "Dockerfile") if _is_regular_file(one)), path())
    yield lambda: (top / ".dockerignore").write_text("\n".join(chance.sample(rules, 3)))


def _is_regular_file(path: Path) -> bool:
    return stat.S_ISREG(path.lstat().st_mode)


@pytest.mark.parametrize("seed", range(3))
def test_mirror_matches_unpacked_archive_after_random_changes(
    source: Path, daemon: FakeDaemon, tmp_path: Path, seed: int
) -> None:
    chance = random.Random(seed)
    changes, trees = [*_random_changes(chance, source)], {}
    for _ in range(60):
        for change in chance.choices(changes, k=5):
            with suppress(OSError):
                change()
        if chance.random() < 0.3:
            _wait_for_ctime_tick(source)
        identity, tree = daemon.take(source), _describe_tree(daemon.files)
        assert tree == _describe_tree(_unpack_archive(source, tmp_path / "unpacked"))
        assert trees.setdefault(identity, tree) == tree


def test_only_changed_files_are_sent(source: Path, daemon: FakeDaemon) -> None:
    _overwrite(source / "d/one", b"1" * 5000)
    _wait_for_ctime_tick(source)
    first = daemon.take(source)
    assert daemon.sent[1] > 10_000
    assert daemon.take(source) == first
    assert len(daemon.sent) == 1
    _overwrite(source / "d/one", b"3" * 5000)
    assert daemon.take(source) != first
    assert 5000 < daemon.sent[1] < 10_000
    assert (daemon.files / "d/one").read_bytes() == b"3" * 5000


def test_sync_survives_prune_between_listing_and_upload(source: Path, daemon: FakeDaemon) -> None:
    _wait_for_ctime_tick(source)
    daemon.take(source)
    (source / "new").write_text("new")
    daemon.meanwhile = lambda: (shutil.rmtree(daemon.folder), daemon.folder.mkdir())
    daemon.take(source)
    assert _describe_tree(daemon.files) == _describe_tree(source)


@pytest.mark.parametrize("fault", ["cut", "full"])
def test_mirror_is_discarded_after_interrupted_transfer(source: Path, daemon: FakeDaemon, fault: str) -> None:
    """The mirror is not trusted even for its previous listing, which a second client may send."""

    def raise_enospc(*_: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    _wait_for_ctime_tick(source)
    before = IncrementalContext(ContextDirectory(str(source)))
    before.start_build(daemon, {}, {})  # type: ignore[arg-type]
    other = shutil.copytree(source, source.with_name("other"))
    (other / "d/two").write_text("x" * 5000)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*((daemon, "cut", 100) if fault == "cut" else (os, "pwrite", raise_enospc)))
        with pytest.raises((InvalidArgument, OSError), match=r"before it was complete|full"):
            daemon.take(other)
    assert not [*daemon.folder.iterdir()]
    before.start_build(daemon, {}, {})  # type: ignore[arg-type]
    assert _describe_tree(daemon.files) == _describe_tree(source)


@pytest.mark.parametrize("client", ["shoal", "buildkit"])
@pytest.mark.parametrize(
    "listing",
    [b"\0\0\0\x09cut", encode_record(b"short"), encode_record(b"\x10\x01"), encode_record(b"\x12\x02\x08\x01")],
)
def test_malformed_listing_is_rejected(daemon: FakeDaemon, client: str, listing: bytes) -> None:
    with pytest.raises(InvalidArgument, match="invalid file listing from the client"):
        mirror.update(
            {"folder": str(daemon.folder), "client": client, "now": 0}, iter([encode_transfer_header(listing, ())])
        )


def test_timestamp_is_trusted_only_after_its_clock_tick_has_passed() -> None:
    second = 10**9
    assert not is_timestamp_reliable(5 * second + 1, 5 * second + 4_000_000)
    assert is_timestamp_reliable(5 * second + 1, 6 * second)
    assert not is_timestamp_reliable(5 * second, 6 * second)
    assert is_timestamp_reliable(5 * second, 8 * second)


def test_sync_returns_none_if_daemon_lacks_the_endpoint(source: Path) -> None:
    class Older:
        def stream(self, *_: str, **__: Any) -> None:
            raise ApiError(404, "page not found")

    assert IncrementalContext(ContextDirectory(str(source))).start_build(Older(), {}, {}) is None  # type: ignore[arg-type]
