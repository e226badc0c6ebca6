"""A folder that `shoal build` lists, and its mirror: after any change it holds what an archive of the folder would."""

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
from cli.build.folder import END, Folder
from cli.build.listed import Listed
from common.errors import InvalidArgument
from common.listing import is_settled, opening, record
from tests.harness.wait import until
from worker.build.contexts import _drop_excluded
from worker.build.files import mirror
from worker.images.layerwork import apply_stream
from worker.images.tar.applier import Options


class Daemon:
    """Answers as the endpoint does. `sent`: bytes of each request; `meanwhile` happens after each refusal."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.folder, self.files = folder, folder / "files"
        self.sent: list[int] = []
        self.meanwhile: Callable[[], object] = lambda: None
        self.cut = 0  # bytes of a transfer with contents that never arrive

    def stream(self, *_: str, body: Iterable[bytes], **__: Any) -> str:
        data = b"".join(body)
        self.sent.append(len(data))
        transfer = data[4 + int.from_bytes(data[:4], "big") : len(data) - self.cut * (len(self.sent) > 1)]
        answer = mirror.update({"folder": str(self.folder), "client": "shoal", "now": 0}, iter([transfer]))
        if "wanted" in answer:
            self.meanwhile()
            raise ApiError(409, "lacking", answer={"Wanted": answer["wanted"]})
        return str(answer["identity"])

    def take(self, source: Path) -> Any:
        self.sent = []
        return Listed(Folder(str(source))).post(self, {}, {})  # type: ignore[arg-type]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source/d").mkdir(parents=True)
    for name, content in (("Dockerfile", "FROM scratch"), ("d/one", "1" * 5000), ("d/two", "2" * 5000)):
        (tmp_path / "source" / name).write_text(content)
    return tmp_path / "source"


@pytest.fixture
def daemon(tmp_path: Path) -> Daemon:
    return Daemon(tmp_path / "mirror")


def _tree(top: Path) -> dict[str, tuple[object, ...]]:
    found, names = {}, dict[int, str]()
    for path in sorted(top.rglob("*")):
        status, name = path.lstat(), str(path.relative_to(top))
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and os.readlink(path)
        found[name] = status.st_mode, status.st_uid, content, names.setdefault(status.st_ino, name)
    return found


def _unpacked(source: Path, into: Path) -> Path:
    shutil.rmtree(into, ignore_errors=True)
    into.mkdir()
    mask = os.umask(0o022)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("worker.images.layerwork.syncfs", lambda _: None)
            apply_stream(
                iter([b"".join([*Folder(str(source)).members(), END])]), into, Options(whiteouts=False), new=False
            )
    finally:
        os.umask(mask)
    _drop_excluded(into, "Dockerfile")
    return into


def _rest(source: Path) -> None:
    until(lambda: all(is_settled(path.lstat().st_ctime_ns, time.time_ns()) for path in source.rglob("*")), "a tick")


def _overwrite(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    os.utime(path, (1_700_000_000, 1_700_000_000))


def _changes(chance: random.Random, top: Path) -> Iterator[Callable[[], object]]:
    def path() -> Path:
        return top.joinpath(*chance.choices("abd", k=chance.randint(1, 3)))

    rules = ["a", "d", "!d/a", "!a/b/d", "*/b", "Dockerfile", ".dockerignore"]
    yield from [lambda: _overwrite(path(), chance.randbytes(chance.choice([0, 4, 4, 4])))] * 4
    yield from [lambda: path().mkdir(0o750, parents=True), lambda: path().rename(path())] * 2
    yield lambda: path().unlink()
    yield lambda: shutil.rmtree(path())
    yield lambda: path().chmod(chance.choice([0o700, 0o4755, 0o1777]))
    yield lambda: path().symlink_to(chance.choice("abd"))
    yield lambda: os.link(next(one for one in (path(), path(), top / "Dockerfile") if _is_plain(one)), path())
    yield lambda: (top / ".dockerignore").write_text("\n".join(chance.sample(rules, 3)))


def _is_plain(path: Path) -> bool:
    return stat.S_ISREG(path.lstat().st_mode)


@pytest.mark.parametrize("seed", range(3))
def test_after_any_changes_it_is_what_an_archive_would_be(
    source: Path, daemon: Daemon, tmp_path: Path, seed: int
) -> None:
    chance = random.Random(seed)
    changes, trees = [*_changes(chance, source)], {}
    for _ in range(60):
        for change in chance.choices(changes, k=5):
            with suppress(OSError):
                change()
        if chance.random() < 0.3:
            _rest(source)
        identity, tree = daemon.take(source), _tree(daemon.files)
        assert tree == _tree(_unpacked(source, tmp_path / "unpacked"))
        assert trees.setdefault(identity, tree) == tree


def test_only_what_has_changed_is_sent(source: Path, daemon: Daemon) -> None:
    _overwrite(source / "d/one", b"1" * 5000)
    _rest(source)
    first = daemon.take(source)
    assert daemon.sent[1] > 10_000
    assert daemon.take(source) == first
    assert len(daemon.sent) == 1
    _overwrite(source / "d/one", b"3" * 5000)
    assert daemon.take(source) != first
    assert 5000 < daemon.sent[1] < 10_000
    assert (daemon.files / "d/one").read_bytes() == b"3" * 5000


def test_a_prune_between_the_two_requests(source: Path, daemon: Daemon) -> None:
    _rest(source)
    daemon.take(source)
    (source / "new").write_text("new")
    daemon.meanwhile = lambda: (shutil.rmtree(daemon.folder), daemon.folder.mkdir())
    daemon.take(source)
    assert _tree(daemon.files) == _tree(source)


@pytest.mark.parametrize("fault", ["cut", "full"])
def test_one_that_was_broken_off_is_not_believed(source: Path, daemon: Daemon, fault: str) -> None:
    """Not even for the listing that it had before, as from a second client."""

    def full(*_: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    _rest(source)
    before = Listed(Folder(str(source)))
    before.post(daemon, {}, {})  # type: ignore[arg-type]
    other = shutil.copytree(source, source.with_name("other"))
    (other / "d/two").write_text("x" * 5000)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*((daemon, "cut", 100) if fault == "cut" else (os, "pwrite", full)))
        with pytest.raises((InvalidArgument, OSError), match=r"before they were complete|full"):
            daemon.take(other)
    assert not [*daemon.folder.iterdir()]
    before.post(daemon, {}, {})  # type: ignore[arg-type]
    assert _tree(daemon.files) == _tree(source)


@pytest.mark.parametrize("client", ["shoal", "buildkit"])
@pytest.mark.parametrize(
    "listing", [b"\0\0\0\x09cut", record(b"short"), record(b"\x10\x01"), record(b"\x12\x02\x08\x01")]
)
def test_a_listing_that_is_none(daemon: Daemon, client: str, listing: bytes) -> None:
    with pytest.raises(InvalidArgument, match="cannot be read"):
        mirror.update({"folder": str(daemon.folder), "client": client, "now": 0}, iter([opening(listing, ())]))


def test_a_time_tells_of_changes_once_its_tick_has_passed() -> None:
    second = 10**9
    assert not is_settled(5 * second + 1, 5 * second + 4_000_000)
    assert is_settled(5 * second + 1, 6 * second)
    assert not is_settled(5 * second, 6 * second)
    assert is_settled(5 * second, 8 * second)


def test_a_daemon_that_keeps_no_folders(source: Path) -> None:
    class Older:
        def stream(self, *_: str, **__: Any) -> None:
            raise ApiError(404, "page not found")

    assert Listed(Folder(str(source))).post(Older(), {}, {}) is None  # type: ignore[arg-type]
