"""Tests the content transfer, from the client's scan to the directory that a build reads."""

import errno
import gzip
import hashlib
import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import ApiError
from cli.build.context_tree import scan_contexts
from cli.build.directory import BuildContextDirectory
from cli.content_upload import ContentUpload
from common.errors import Conflict, InvalidArgument, NoSpace
from common.fs.file_tree import DIGEST_SIZE, NO_DIGEST, FileChanged, LocalTree, TreeEntry
from common.protocol.content_transfer import END_RECORD, MISSING_CONTENT_PATH, encode_tree_entry
from common.protocol.context_transfer import encode_transfer_record as record
from worker.builder.base import BuildContext
from worker.builder.content import select_tree_context
from worker.builder.files import content_objects, content_store

SIZE = 600_000
SMALL_SIZE = 4000
FILE = stat.S_IFREG | 0o644


class Transfer:
    """Connects a client to the helper's jobs. `deliver` stands for the network."""

    def __init__(self, top: Path) -> None:
        self.source = top / "source"
        self.store = top / "store"
        self.mirror = top / "mirror"
        for directory in (self.source / "src", self.store, self.mirror):
            directory.mkdir(parents=True)
        self.max_bytes = 1 << 30
        self.job_options = {"max_packed_size": content_objects.MAX_PACKED_SIZE}
        self.sent = 0
        self.deliver: Callable[[bytes], Iterator[bytes]] = lambda data: iter([data])

    def write_random(self, *names: str) -> None:
        for name in names:
            (self.source / name).write_bytes(os.urandom(SIZE))

    def write_small_files(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            (self.source / f"small-{number:03}").write_bytes(os.urandom(SMALL_SIZE))

    def scan(self, *sources: str) -> LocalTree:
        return scan_contexts(BuildContextDirectory(str(self.source), "", b""), {}, sources or ["."]).files

    def send(self, tree: LocalTree | None = None, name: str = "web") -> int:
        """Upload the tree, and return how many files' worth of bytes that took."""
        self.sent = 0
        upload = ContentUpload(self, "shop", name, tree or self.scan())  # type: ignore[arg-type]
        upload.post("/build", upload.find_missing(), {})
        return round(self.sent / SIZE)

    def stream(self, _: str, path: str, *, query: dict[str, str], body: Any, **__: Any) -> Any:
        job: Any = {"store": self.store, "tree": query["tree"], "folder": self.mirror, "max_bytes": self.max_bytes}
        job |= self.job_options
        if path == MISSING_CONTENT_PATH:
            missing = content_store.find_missing(job, iter([body]))
            return nullcontext(SimpleNamespace(json=lambda: {"Missing": missing}))
        data = b"".join(body)
        self.sent += len(data)
        try:
            content_store.receive_tree(job, self.deliver(data))
            return content_store.check_out_tree(job)
        except Conflict as error:
            raise ApiError(409, error.message) from None

    def received(self) -> dict[str, object]:
        return describe(self.mirror / "files/context")

    def objects(self) -> list[Path]:
        return [*(self.store / "objects").iterdir()]

    def stored_size(self) -> int:
        return sum(path.stat().st_size for path in self.objects())


def describe(root: Path) -> dict[str, object]:
    return {
        str(path.relative_to(root)): (path.lstat().st_mode, path.lstat().st_nlink, path.is_file() and path.read_bytes())
        for path in root.rglob("*")
    }


@pytest.fixture
def small(transfer: Transfer) -> Transfer:
    """A transfer of 300 small files, which take as many bytes as two large ones."""
    for name in ("a", "src/b"):
        (transfer.source / name).unlink()
    transfer.write_small_files(range(300))
    return transfer


@pytest.fixture
def transfer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Transfer:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    created = Transfer(tmp_path)
    created.write_random("a", "src/b")
    return created


@pytest.mark.needs("root")
def test_known_content_is_not_sent_under_any_name(transfer: Transfer) -> None:
    assert transfer.send() == 2
    source = transfer.source
    (source / "a").rename(source / "caf\udce9")
    shutil.copy(source / "src/b", source / "copy")
    os.link(source / "src/b", source / "hard")
    (source / "soft").symlink_to("copy")
    (source / "empty").touch(0o700)
    os.mkfifo(source / "pipe")
    assert transfer.send(name="other") == 0
    assert transfer.received() == describe(source)


@pytest.mark.needs("root")
def test_store_keeps_two_versions_of_each_tree_until_it_expires(transfer: Transfer) -> None:
    transfer.send(name="other")
    for _ in range(4):
        transfer.write_random("a")
        assert transfer.send() == 1
    assert len(transfer.objects()) == 4

    for path in (transfer.store / "trees").iterdir():
        os.utime(path, (0, 0))
    transfer.send()
    assert len(transfer.objects()) == 2


@pytest.mark.needs("root")
def test_interrupted_transfer_changes_nothing_and_resumes(transfer: Transfer) -> None:
    transfer.send()
    before = transfer.received()
    transfer.write_random("a", "src/b")
    transfer.deliver = lambda data: iter([data[:-1000]])
    with pytest.raises(InvalidArgument, match="truncated"):
        transfer.send()
    assert transfer.received() == before

    transfer.deliver = lambda data: iter([data])
    assert transfer.send() == 1
    assert transfer.received() == describe(transfer.source)


def test_transfer_that_does_not_fit_leaves_no_content(transfer: Transfer, monkeypatch: pytest.MonkeyPatch) -> None:
    transfer.max_bytes = SIZE
    with pytest.raises(NoSpace, match="min-free-disk"):
        transfer.send()

    def open_until_full(path: str, mode: str) -> Any:
        if transfer.objects():
            raise OSError(errno.ENOSPC, "full")
        return Path(path).open(mode)

    transfer.max_bytes = 2 * SIZE
    monkeypatch.setattr(content_objects, "open", open_until_full, raising=False)
    with pytest.raises(OSError, match="full"):
        transfer.send()
    assert transfer.objects() == []


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_bytes(bytes(SIZE))])
@pytest.mark.needs("root")
def test_evicted_or_damaged_content_is_sent_again(transfer: Transfer, damage: Callable[[Path], object]) -> None:
    transfer.send()
    (transfer.mirror / "state").unlink()

    def deliver(data: bytes) -> Iterator[bytes]:
        for path in transfer.objects():
            damage(path)
        return iter([data])

    transfer.deliver = deliver
    assert transfer.send() == 2
    assert transfer.received() == describe(transfer.source)


@pytest.mark.needs("root")
def test_file_may_grow_after_the_scan_but_not_change(transfer: Transfer) -> None:
    tree = transfer.scan()
    scanned = (transfer.source / "a").read_bytes()
    transfer.write_random("a")
    with pytest.raises(FileChanged):
        transfer.send(tree)

    (transfer.source / "a").write_bytes(scanned + b"more")
    transfer.send(tree)
    assert (transfer.mirror / "files/context/a").read_bytes() == scanned


@pytest.mark.parametrize(
    ("entries", "content", "message"),
    [
        ([TreeEntry("a", FILE, 1)], record(NO_DIGEST) + b"x", "does not match its digest"),
        ([TreeEntry("a", FILE, SIZE)], record(NO_DIGEST) + bytes(SIZE), "does not match its digest"),
        ([], record(NO_DIGEST), "no entry uses"),
        ([], b"\xff" * 4, "longer than"),
        ([TreeEntry("disk", stat.S_IFBLK)], b"", "unsupported file type"),
        ([TreeEntry("d", stat.S_IFDIR, 1)], b"", "not a regular file"),
        ([TreeEntry("../a", FILE)], b"", "not a valid path"),
        ([TreeEntry("l", stat.S_IFLNK, link=".."), TreeEntry("l/a", FILE)], b"", "not a valid path"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_transfer_is_rejected(
    transfer: Transfer, entries: list[TreeEntry], content: bytes, message: str
) -> None:
    body = [*(record(encode_tree_entry(entry)) for entry in entries), END_RECORD, content, END_RECORD]
    with pytest.raises(InvalidArgument, match=message):
        transfer.stream("POST", "/build", query={"tree": "web"}, body=body)
    assert transfer.objects() == []


@pytest.mark.parametrize("name", ["link", "..", "", "missing"])
def test_context_must_be_a_directory_of_the_tree(transfer: Transfer, name: str) -> None:
    (transfer.source / "link").symlink_to("..")
    with pytest.raises(InvalidArgument, match="no top-level directory"):
        select_tree_context(BuildContext(directory=transfer.source), name)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("a", "a"),
        ("src", "src src/b src/link"),
        ("s*/b", "src src/b"),
        ("src/link", "a src src/b src/link"),
        ("src/*/a", "a src src/b src/link"),
        ("**/b", "a src src/b src/link"),
    ],
)
@pytest.mark.needs("root")
def test_only_files_that_a_source_can_read_are_sent(transfer: Transfer, source: str, expected: str) -> None:
    (transfer.source / "src/link").symlink_to("..")
    transfer.send(transfer.scan(source))
    assert sorted(transfer.received()) == expected.split()


@pytest.mark.needs("root")
def test_store_that_a_power_loss_tore_is_repaired(transfer: Transfer) -> None:
    transfer.send()
    for path in (*transfer.objects(), *(transfer.store / "trees").iterdir()):
        os.truncate(path, 10)
    shutil.rmtree(transfer.mirror)
    transfer.mirror.mkdir()
    transfer.write_random("a")
    transfer.send()
    assert transfer.received() == describe(transfer.source)


@pytest.mark.needs("root")
def test_small_contents_share_files_and_are_not_sent_again(small: Transfer) -> None:
    assert small.send() == 2
    assert len(small.objects()) == 5

    shutil.rmtree(small.mirror)
    small.mirror.mkdir()
    assert small.send() == 0
    assert small.received() == describe(small.source)


@pytest.mark.needs("root")
def test_unused_content_leaves_its_pack_and_other_packs_stay(small: Transfer) -> None:
    small.send()
    before = {*small.objects()}
    removed = (small.source / "small-100").read_bytes()
    small.write_small_files([100])
    small.send()
    small.send()
    assert len(before - {*small.objects()}) == 1
    assert not any(removed in path.read_bytes() for path in small.objects())

    (small.mirror / "state").unlink()
    assert small.send() == 0
    assert small.received() == describe(small.source)


@pytest.mark.needs("root")
def test_interrupted_transfer_keeps_its_complete_small_files(small: Transfer) -> None:
    small.deliver = lambda data: iter([gzip.decompress(data)[:-1000]])
    with pytest.raises(InvalidArgument, match="truncated"):
        small.send()
    assert len(content_store.ContentStore(small.store).list_digests()) == 299

    small.deliver = lambda data: iter([data])
    assert small.send() == 0
    assert small.received() == describe(small.source)


def test_transfer_that_fills_the_disk_leaves_no_packs(small: Transfer, monkeypatch: pytest.MonkeyPatch) -> None:
    def open_until_full(path: str, mode: str, **options: Any) -> Any:
        if mode == "wb" and len(small.objects()) == 2:
            raise OSError(errno.ENOSPC, "full")
        return Path(path).open(mode, **options)

    monkeypatch.setattr(content_objects, "open", open_until_full, raising=False)
    with pytest.raises(OSError, match="full"):
        small.send()
    assert small.objects() == []


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: b"",
        lambda data: b"\xff" * len(data),
        lambda data: data[:10] + bytes(10) + data[20:],
        lambda data: data[: len(data) // 2],
        lambda data: data[:5000].ljust(len(data), b"\0"),
        lambda data: data[:-4] + bytes(4),
    ],
    ids=["empty", "garbage", "table", "truncated", "zeroed", "last content"],
)
@pytest.mark.parametrize("removes_files", [False, True])
@pytest.mark.needs("root")
def test_one_upload_repairs_damaged_packs(
    small: Transfer, damage: Callable[[bytes], bytes], removes_files: bool
) -> None:
    small.send()
    size = small.stored_size()
    if removes_files:  # the next upload rewrites the damaged packs
        for path in small.source.glob("small-*0"):
            path.unlink()
        small.send()
    for path in small.objects():
        path.write_bytes(damage(path.read_bytes()))
    (small.mirror / "state").unlink()

    small.send()
    assert small.received() == describe(small.source)
    assert small.stored_size() < size + SMALL_SIZE


@pytest.mark.needs("root")
def test_store_without_packs_stays_usable(small: Transfer) -> None:
    options = small.job_options
    small.job_options = {"max_packed_size": 0}
    small.send()
    digests = {hashlib.sha256(path.read_bytes()).digest()[:DIGEST_SIZE] for path in small.source.glob("small-*")}
    assert {path.name for path in small.objects()} == {digest.hex() for digest in digests}

    small.job_options = options
    (small.mirror / "state").unlink()
    assert small.send() == 0
    assert small.received() == describe(small.source)

    small.write_small_files(range(300))
    small.send()
    small.send()
    assert len(small.objects()) == 5
