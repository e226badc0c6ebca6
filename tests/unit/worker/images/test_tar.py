"""Tests the tar reader and writer against each other and against `tarfile`."""

import io
import tarfile
from collections.abc import Iterator
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from common.errors import InvalidArgument
from worker.images.tar.tarformat import (
    BLOCK_DEVICE,
    DIRECTORY,
    FILE,
    HARD_LINK,
    SYMLINK,
    TarEntry,
    encode_tar_header,
    end_of_archive,
    sum_block,
    tar_block_padding,
)
from worker.images.tar.tarread import TarByteReader, read_tar_entries


def build_archive(entries: list[tuple[TarEntry, bytes]]) -> bytes:
    return (
        b"".join(encode_tar_header(entry) + data + tar_block_padding(len(data)) for entry, data in entries)
        + end_of_archive()
    )


def read_archive(archive: bytes, chunk: int = 700) -> list[tuple[TarEntry, bytes]]:
    chunks = iter([archive[start : start + chunk] for start in range(0, len(archive), chunk)])
    return [
        (entry, b"".join(bytes(view) for view in data())) for entry, data in read_tar_entries(TarByteReader(chunks))
    ]


def test_entries_round_trip() -> None:
    entries = [
        (TarEntry("dir/", DIRECTORY, 0o1777, mtime=5), b""),
        (TarEntry("dir/file", FILE, 0o4755, 1000, 70000000, mtime=1700000000, size=3), b"abc"),
        (TarEntry("n" * 150 + "/é", FILE, xattrs={"user.a": b"\0\xff", "security.capability": b"x=y\n"}), b""),
        (TarEntry("link", SYMLINK, link="t" * 200), b""),
        (TarEntry("hard", HARD_LINK, link="dir/file"), b""),
        (TarEntry("dev", BLOCK_DEVICE, major=8, minor=1), b""),
    ]
    assert read_archive(build_archive(entries)) == entries


def test_tarfile_reads_written_archive() -> None:
    archive = build_archive([(TarEntry("ü" * 80, FILE, uid=1 << 22, size=600, xattrs={"user.x": b"1"}), b"z" * 600)])
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        (member,) = tar.getmembers()
        assert (member.name, member.uid, member.size) == ("ü" * 80, 1 << 22, 600)
        assert member.pax_headers["SCHILY.xattr.user.x"] == "1"


@pytest.mark.parametrize("kind", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT, tarfile.USTAR_FORMAT])
def test_archives_written_by_tarfile_are_read(kind: int) -> None:
    buffer = io.BytesIO()
    name = "folder" * 12 + "/" + "name" * 20 if kind == tarfile.USTAR_FORMAT else "long" * 60
    with tarfile.open(fileobj=buffer, mode="w", format=kind) as tar:
        info = tarfile.TarInfo(name)
        info.size, info.mtime = 5, 1234567890
        tar.addfile(info, io.BytesIO(b"hello"))
    ((entry, data),) = read_archive(buffer.getvalue())
    assert (entry.name, entry.mtime, data) == (name, 1234567890, b"hello")


def test_gnu_numbers_beyond_octal() -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as tar:
        info = tarfile.TarInfo("x")
        info.uid, info.mtime = 1 << 30, -5
        tar.addfile(info)
    ((entry, _),) = read_archive(buffer.getvalue())
    assert (entry.uid, entry.mtime) == (1 << 30, -5)


def test_unread_data_is_skipped() -> None:
    archive = build_archive([(TarEntry("a", size=1000), b"a" * 1000), (TarEntry("b", size=1), b"b")])
    names = [entry.name for entry, _ in read_tar_entries(TarByteReader(iter([archive])))]
    assert names == ["a", "b"]


def _pax_archive(records: dict[str, str], kind: bytes = tarfile.REGTYPE) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        info = tarfile.TarInfo("x")
        info.type, info.pax_headers = kind, records
        tar.addfile(info)
    return buffer.getvalue()


def _sparse_archive(records: dict[str, str], stored: bytes) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        info = tarfile.TarInfo("GNUSparseFile.0/x")
        info.size, info.pax_headers = len(stored), records
        tar.addfile(info, io.BytesIO(stored))
    return buffer.getvalue()


@pytest.mark.parametrize(
    ("records", "leading"),
    [
        ({"GNU.sparse.size": "70007", "GNU.sparse.map": "2,3,70000,4", "GNU.sparse.name": "x"}, b""),
        (
            {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.realsize": "70007", "GNU.sparse.name": "x"},
            b"2\n2\n3\n70000\n4\n".ljust(512, b"\0"),
        ),
    ],
)
@pytest.mark.parametrize("chunk", [1, 700, 1 << 20])
def test_sparse_files_are_read_with_their_holes(records: dict[str, str], leading: bytes, chunk: int) -> None:
    data = bytes(2) + b"abc" + bytes(70000 - 5) + b"defg" + bytes(3)
    ((entry, content),) = read_archive(_sparse_archive(records, leading + b"abcdefg"), chunk)
    assert (entry.name, entry.size, content) == ("x", 70007, data)


def _bad_checksum() -> bytes:
    return b"y" + build_archive([(TarEntry("x"), b"")])[1:]


@pytest.mark.parametrize(
    ("archive", "reason"),
    [
        (b"\x01" * 512, "invalid tar header"),
        (b"short", "truncated"),
        (_bad_checksum(), "checksum"),
        (build_archive([(TarEntry("x", size=2000), b"d" * 2000)])[:1024], "truncated"),
        (_pax_archive({"GNU.sparse.major": "1"}), "sparse"),
        (
            _pax_archive({"GNU.sparse.size": "9", "GNU.sparse.map": "0,3"}),
            "the data size of sparse file 'x' does not match its map",
        ),
        (_pax_archive({"GNU.sparse.size": "9", "GNU.sparse.map": "8,3"}), "malformed sparse file map"),
        (_pax_archive({"GNU.sparse.size": "9", "GNU.sparse.map": "5,1,4,2"}), "malformed sparse file map"),
        (_pax_archive({"GNU.sparse.size": "-9"}), "malformed sparse file map"),
        (_pax_archive({}, b"V"), "unsupported type"),
        (_pax_archive({"uid": "-1"}), "is not a number"),
        (_pax_archive({"uid": str(1 << 40)}), r"uid \d+ is out of range"),
        (_pax_archive({"size": str(1 << 63)}), r"size \d+ is out of range"),
        (_pax_archive({"path": "p" * 5000}), "invalid file name"),
        (_pax_archive({"comment": "c" * (2 << 20)}), "extended header"),
    ],
)
def test_invalid_archive_is_rejected(archive: bytes, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        read_archive(archive)


@settings(max_examples=50, deadline=None)
@given(st.binary(max_size=1500))
def test_garbage_is_refused_or_read(garbage: bytes) -> None:
    def chunks() -> Iterator[bytes]:
        yield garbage

    with suppress(InvalidArgument):
        assert len(list(read_tar_entries(TarByteReader(chunks())))) <= 2


_NAMES = st.text(
    st.characters(codec="utf-8", exclude_characters="\0/", exclude_categories=["Cs"]), min_size=1, max_size=120
)


@settings(max_examples=50, deadline=None)
@given(_NAMES, st.binary(max_size=600), st.dictionaries(st.sampled_from(["user.a", "user.b"]), st.binary(max_size=200)))
def test_any_file_round_trips(name: str, data: bytes, xattrs: dict[str, bytes]) -> None:
    entry = TarEntry(name, size=len(data), xattrs=xattrs)
    assert read_archive(build_archive([(entry, data)])) == [(entry, data)]


@pytest.mark.parametrize("block", [bytes(512), b"\xff" * 512, bytes(range(256)) * 2])
def test_block_sum_does_not_wrap(block: bytes) -> None:
    assert sum_block(block) == sum(block)
