"""Tests sparse files packed by the daemon and the CLI, and extracted by both and by GNU tar."""

import io
import os
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cli.copy import pack as command_line
from cli.copy.paths import CopyDestination
from cli.copy.unpack import extract_tar
from common.fs import sparse_files
from tests.harness.sparse_files import make_sparse_file, nonzero_pages
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.packer import TarPacker, assemble_tar_stream
from worker.images.tar.tarformat import TarEntry, encode_tar_header
from worker.images.tar.tarread import TarByteReader, read_tar_entries

NAME = "größe-" + "n" * 120
FILES = {
    "nothing but a hole": (20 << 30, {}),
    "data at both ends": ((9 << 30) + 3, {0: b"first", 1 << 30: b"x" * 70_000, 9 << 30: b"end"}),
    "holes at both ends": ((1 << 30) + 77, {12_345_678: b"middle"}),
    "no hole": (100_001, {0: b"y" * 100_001}),
}


def pack_with_daemon(directory: Path, *, sparse: bool = True) -> Iterator[bytes]:
    dir_fd = os.open(directory, os.O_RDONLY)
    try:
        yield from assemble_tar_stream(TarPacker(sparse=sparse).pack_tree(dir_fd, "top"))
    finally:
        os.close(dir_fd)


def pack_with_cli(directory: Path) -> Iterator[bytes]:
    return command_line.pack_tar(str(directory), "top")


def extract_with_daemon(archive: bytes, directory: Path) -> None:
    dir_fd = os.open(directory, os.O_RDONLY)
    with TarExtractor(dir_fd, TarExtractOptions(whiteouts=False, owner=(os.getuid(), os.getgid()))) as extractor:
        extractor.extract(TarByteReader(iter([archive])))
    os.close(dir_fd)


def extract_with_cli(archive: bytes, directory: Path) -> None:
    extract_tar(iter([archive]), CopyDestination(str(directory), "top"))


def extract_with_gnu_tar(archive: bytes, directory: Path) -> None:
    subprocess.run(["tar", "-C", directory, "-x"], input=archive, check=True)


@pytest.mark.parametrize("reader", [extract_with_daemon, extract_with_cli, extract_with_gnu_tar])
@pytest.mark.parametrize("writer", [pack_with_daemon, pack_with_cli])
def test_holes_are_neither_sent_nor_written(
    tmp_path: Path, writer: Callable[[Path], Iterator[bytes]], reader: Callable[[bytes, Path], None]
) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    for kind, (size, data) in FILES.items():
        make_sparse_file(source / f"{kind} {NAME}", size, data)
    os.link(source / f"data at both ends {NAME}", source / "second name")
    archive = b""
    for chunk in writer(source):
        archive += chunk
        assert len(archive) < 1 << 20
    reader(archive, target)
    assert {path.name: nonzero_pages(path) for path in (target / "top").iterdir()} == {
        path.name: nonzero_pages(path) for path in source.iterdir()
    }
    assert (target / "top/second name").stat().st_nlink == 2


def test_holes_are_expanded_unless_sparse_is_enabled(tmp_path: Path) -> None:
    file = make_sparse_file(tmp_path / "disk", (5 << 20) + 1, {3 << 20: b"data"})
    archive = b"".join(pack_with_daemon(tmp_path, sparse=False))
    assert b"GNU" not in archive
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert tar.extractfile("top/disk").read() == file.read_bytes()  # type: ignore[union-attr]


def test_only_the_largest_holes_are_kept_above_the_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sparse_files, "_MAX_SEGMENTS", 3)
    with make_sparse_file(tmp_path / "disk", 9 << 20, {at << 19: b"x" * 4096 for at in (0, 1, 8, 9)}).open(
        "rb"
    ) as file:
        assert sparse_files.find_data_segments(file.fileno(), 9 << 20) == [
            (0, (1 << 19) + 4096),
            (8 << 19, (1 << 19) + 4096),
        ]


def test_sparse_data_size_may_exceed_the_octal_header_field() -> None:
    segments = [(4096, 9 << 30)]
    header = encode_tar_header(TarEntry("disk", size=20 << 30, segments=segments))
    ours, _ = next(read_tar_entries(TarByteReader(iter([header]))))
    assert (ours.name, ours.size, ours.segments) == ("disk", 20 << 30, segments)
    with tarfile.open(fileobj=io.BytesIO(header), mode="r|") as tar:
        theirs = tar.next()
        assert theirs is not None
        assert (theirs.name, theirs.size, tar.offset) == ("disk", 20 << 30, len(header) + (9 << 30))
