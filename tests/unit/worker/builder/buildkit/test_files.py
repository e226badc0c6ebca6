"""Tests receiving a build context from a BuildKit client, including paths that must be rejected."""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from common.errors import InvalidArgument
from tests.unit.worker.builder.buildkit.fakes import FakeSession, grpc_client
from worker.builder.buildkit.filesync import mirror_client_directory
from worker.builder.buildkit.session_messages import Stat
from worker.builder.file_workers import HelperProcessPool, WarmHelperProcess

_DIRECTORY_MODE, _SYMLINK_MODE = 1 << 31 | 0o755, 1 << 27 | 0o777
_OLD_MTIME = 1_700_000_000_123_456_789


class ContextMirror:
    """Syncs client files into a directory. `fetched` and `identity` are the byte count and resulting identity of the last transfer."""

    def __init__(self, folder: Path, helpers: HelperProcessPool) -> None:
        folder.mkdir()
        self.files = folder / "files"
        self._helpers = helpers
        self.fetched, self.identity = 0, ""

    async def sync_from(self, client: FakeSession, **options: Any) -> Path:
        byte_counts: list[int] = []
        async with grpc_client(client.serve) as caller:
            transfer = mirror_client_directory(
                caller, "context", self.files.parent, self._helpers, on_bytes=byte_counts.append, **options
            )
            try:
                context = await asyncio.wait_for(transfer, 60)
            except InvalidArgument as error:
                rejection = error
            else:
                self.fetched, self.identity = sum(byte_counts), context.identity
                return context.directory
        raise rejection


@pytest.fixture
async def mirror(tmp_path: Path) -> AsyncIterator[ContextMirror]:
    warm_helper = WarmHelperProcess()
    async with HelperProcessPool(warm_helper) as helpers:
        yield ContextMirror(tmp_path / "mirror", helpers)
    await warm_helper.aclose()


@pytest.mark.needs("root")
async def test_directory_tree_is_transferred(mirror: ContextMirror) -> None:
    tree = {"a": b"x" * 100_000, "d": None, "d/e": None, "d/e/f": b"", "l": "d/e", "ä b": b"umlaut"}
    directory = await mirror.sync_from(FakeSession({"context": tree}))
    assert {str(path.relative_to(directory)) for path in directory.rglob("*")} == set(tree)
    assert (directory / "a").read_bytes() == tree["a"]
    assert os.readlink(directory / "l") == "d/e"
    stat = (directory / "a").stat()
    assert (stat.st_mode & 0o7777, stat.st_mtime_ns) == (0o640, 1_700_000_000_000_000_000)
    assert mirror.fetched == 100_006


@pytest.mark.needs("root")
async def test_transfer_handles_more_files_than_the_request_window(mirror: ContextMirror) -> None:
    tree = {f"f{n:03}": b"%d" % n for n in range(600)}
    directory = await mirror.sync_from(FakeSession({"context": tree}))
    assert {path.name: path.read_bytes() for path in directory.iterdir()} == tree


@pytest.mark.needs("root")
async def test_second_transfer_fetches_only_changes(mirror: ContextMirror, tmp_path: Path) -> None:
    """Deleted files are removed, without following a symlink that has replaced a directory."""
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "f").touch()
    first = {"a": b"1", "b": b"same", "d": None, "d/f": b"", "gone": None, "gone/f": b"", "kept": None, "kept/f": b"2"}
    second = {"a": b"22", "b": b"same", "d": str(outside), "kept": None, "kept/f": b"2", "kept/new": b"new"}
    identities = []
    for tree, fetched in ((first, 6), (second, 5), (second, 0)):
        directory = await mirror.sync_from(
            FakeSession({"context": {"in": None} | {f"in/{name}": content for name, content in tree.items()}})
        )
        assert mirror.fetched == fetched
        assert {str(path.relative_to(directory / "in")) for path in (directory / "in").rglob("*")} == set(tree)
        identities.append(mirror.identity)
    assert (directory / "in/a").read_bytes() == b"22"
    assert (outside / "f").exists()
    assert identities[0] != identities[1] == identities[2]


@pytest.mark.parametrize(
    ("name", "age", "directory_changes"),
    [
        pytest.param("top", None, False, id="top-level file"),
        pytest.param("d/f", None, True, id="replaced by another file"),
        pytest.param("d/f", -60, False, id="mtime too recent to trust"),
        pytest.param("d/f", 40 * 365 * 86400, False, id="synthetic mtime"),
    ],
)
@pytest.mark.needs("root")
async def test_changed_content_with_same_size_and_mtime_is_detected(
    mirror: ContextMirror, name: str, age: int | None, directory_changes: bool
) -> None:
    mtime = _OLD_MTIME if age is None else time.time_ns() - age * 10**9
    identities = []
    for number, content in enumerate((b"one", b"two", b"two")):
        directory = Stat(path="d", mode=_DIRECTORY_MODE, mod_time=_OLD_MTIME + (directory_changes and number > 0))
        stats = [directory, Stat(path=name, mode=0o644, size=3, mod_time=mtime)]
        await mirror.sync_from(FakeSession({"context": {name: content}}, stats=stats))
        assert (mirror.files / name).read_bytes() == content
        assert (mirror.files / name).stat().st_mtime_ns == mtime
        identities.append(mirror.identity)
    assert identities[0] != identities[1] == identities[2]


@pytest.mark.needs("root")
async def test_file_that_client_could_not_read_is_requested_again(mirror: ContextMirror) -> None:
    """The client sends an unreadable file as empty."""
    stats = [Stat(path="d", mode=_DIRECTORY_MODE), Stat(path="d/f", mode=0o644, size=3, mod_time=_OLD_MTIME)]
    for content in (b"", b"all"):
        await mirror.sync_from(FakeSession({"context": {"d/f": content}}, stats=stats))
    assert (mirror.files / "d/f").read_bytes() == b"all"


async def test_exclude_patterns_are_sent_to_client_url_encoded(mirror: ContextMirror) -> None:
    files = FakeSession({"context": {}})
    await mirror.sync_from(files, exclude=("über*",))
    assert files.sync_requests[0]["exclude-patterns"] == "%C3%BCber%2A"
    assert files.sync_requests[0]["exclude-patterns-encoded"] == "1"


@pytest.mark.parametrize(
    "stats",
    [
        [Stat(path="../out", mode=0o644)],
        [Stat(path="/out", mode=0o644)],
        [Stat(path="a/..", mode=_DIRECTORY_MODE)],
        [Stat(path="missing/file", mode=0o644)],
        [Stat(path="link", mode=_SYMLINK_MODE, linkname="elsewhere"), Stat(path="link/file", mode=0o644)],
        [Stat(path="twice", mode=_DIRECTORY_MODE), Stat(path="twice", mode=_SYMLINK_MODE, linkname="..")],
        [Stat(path="hard", mode=0o644, linkname="../../out")],
        [Stat(path="nul\0", mode=0o644)],
        [Stat(path="", mode=0o644)],
    ],
    ids=lambda stats: stats[-1].path or "empty",
)
async def test_client_paths_cannot_escape_the_mirror(mirror: ContextMirror, tmp_path: Path, stats: list[Stat]) -> None:
    with pytest.raises(InvalidArgument, match="invalid file listing from the client"):
        await mirror.sync_from(FakeSession(stats=stats))
    assert [path.name for path in tmp_path.rglob("*")] == ["mirror"]


@pytest.mark.needs("root")
async def test_modes_hard_links_and_xattrs_are_preserved(mirror: ContextMirror) -> None:
    stats = [
        Stat(path="d", mode=1 << 31 | 1 << 20 | 0o777, xattrs={"user.a": b"1"}),
        Stat(path="s", mode=1 << 23 | 0o755),
        Stat(path="z", mode=1 << 23 | 0o755, linkname="s"),
        Stat(path="zz", mode=1 << 25 | 0o600),
    ]
    directory = await mirror.sync_from(FakeSession(stats=stats))
    assert (directory / "d").stat().st_mode & 0o7777 == 0o1777
    assert os.getxattr(directory / "d", "user.a") == b"1"
    assert (directory / "s").stat().st_mode & 0o7777 == 0o4755
    assert (directory / "z").samefile(directory / "s")
    assert (directory / "zz").is_fifo()
    await mirror.sync_from(FakeSession(stats=[Stat(path="d", mode=_DIRECTORY_MODE)]))
    assert "user.a" not in os.listxattr(directory / "d")
