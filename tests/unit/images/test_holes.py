"""Files with holes through both packers, read by our own readers and by GNU tar."""

import io
import os
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cli.copy import pack as command_line
from cli.copy.places import Landing
from cli.copy.unpack import unpack
from common import holes
from tests.harness.holes import make, pages
from worker.images.tar.applier import Applier, Options
from worker.images.tar.packer import Packer, pack
from worker.images.tar.tarformat import Entry, write_header
from worker.images.tar.tarread import Source, read_entries

NAME = "größe-" + "n" * 120
FILES = {
    "nothing but a hole": (20 << 30, {}),
    "data at both ends": ((9 << 30) + 3, {0: b"first", 1 << 30: b"x" * 70_000, 9 << 30: b"end"}),
    "holes at both ends": ((1 << 30) + 77, {12_345_678: b"middle"}),
    "no hole": (100_001, {0: b"y" * 100_001}),
}


def by_daemon(folder: Path, *, sparse: bool = True) -> Iterator[bytes]:
    opened = os.open(folder, os.O_RDONLY)
    try:
        yield from pack(Packer(sparse=sparse).tree(opened, "top"))
    finally:
        os.close(opened)


def by_command_line(folder: Path) -> Iterator[bytes]:
    return command_line.pack(str(folder), "top")


def daemon(archive: bytes, folder: Path) -> None:
    opened = os.open(folder, os.O_RDONLY)
    with Applier(opened, Options(whiteouts=False, owner=(os.getuid(), os.getgid()))) as applier:
        applier.apply(Source(iter([archive])))
    os.close(opened)


def shoal_cp(archive: bytes, folder: Path) -> None:
    unpack(iter([archive]), Landing(str(folder), "top"))


def gnu_tar(archive: bytes, folder: Path) -> None:
    subprocess.run(["tar", "-C", folder, "-x"], input=archive, check=True)


@pytest.mark.parametrize("reader", [daemon, shoal_cp, gnu_tar])
@pytest.mark.parametrize("writer", [by_daemon, by_command_line])
def test_holes_are_neither_sent_nor_written(
    tmp_path: Path, writer: Callable[[Path], Iterator[bytes]], reader: Callable[[bytes, Path], None]
) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    for kind, (size, data) in FILES.items():
        make(source / f"{kind} {NAME}", size, data)
    os.link(source / f"data at both ends {NAME}", source / "second name")
    archive = b""
    for piece in writer(source):
        archive += piece
        assert len(archive) < 1 << 20
    reader(archive, target)
    assert {path.name: pages(path) for path in (target / "top").iterdir()} == {
        path.name: pages(path) for path in source.iterdir()
    }
    assert (target / "top/second name").stat().st_nlink == 2


def test_who_did_not_ask_gets_every_zero(tmp_path: Path) -> None:
    file = make(tmp_path / "disk", (5 << 20) + 1, {3 << 20: b"data"})
    archive = b"".join(by_daemon(tmp_path, sparse=False))
    assert b"GNU" not in archive
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert tar.extractfile("top/disk").read() == file.read_bytes()  # type: ignore[union-attr]


def test_of_too_many_holes_the_largest_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(holes, "_MOST", 3)
    with make(tmp_path / "disk", 9 << 20, {at << 19: b"x" * 4096 for at in (0, 1, 8, 9)}).open("rb") as file:
        assert holes.segments(file.fileno(), 9 << 20) == [(0, (1 << 19) + 4096), (8 << 19, (1 << 19) + 4096)]


def test_more_data_than_a_header_has_digits_for() -> None:
    segments = [(4096, 9 << 30)]
    header = write_header(Entry("disk", size=20 << 30, segments=segments))
    ours, _ = next(read_entries(Source(iter([header]))))
    assert (ours.name, ours.size, ours.segments) == ("disk", 20 << 30, segments)
    with tarfile.open(fileobj=io.BytesIO(header), mode="r|") as tar:
        theirs = tar.next()
        assert theirs is not None
        assert (theirs.name, theirs.size, tar.offset) == ("disk", 20 << 30, len(header) + (9 << 30))
