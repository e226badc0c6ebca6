"""Defines tar entries and encodes their headers. Reading is in worker/images/tar/tarread.py.

Headers are ustar, preceded by a pax header if a value requires one. Child processes import this module, so keep its imports
light.
"""

from __future__ import annotations

import struct
from typing import NamedTuple
from zlib import adler32

from common.fs import sparse_files

BLOCK_SIZE = 512
FILE, HARD_LINK, SYMLINK, CHAR_DEVICE, BLOCK_DEVICE, DIRECTORY, FIFO = b"0", b"1", b"2", b"3", b"4", b"5", b"6"
PAX = b"x"
PAX_XATTR_PREFIX = "SCHILY.xattr."

# name, the numeric fields up to the checksum, type, link, magic and version, device numbers
_USTAR_HEADER = struct.Struct("100s56sc100s72s16s167x")
_MAX_ID = 0o7777777
_MAX_SIZE = 0o77777777777


class TarEntry(NamedTuple):
    """Describes one archive member.

    Names are decoded with surrogateescape, `mtime` is in seconds and `mode` has only permission bits. `segments` are the (offset,
    length) data ranges of a sparse file.
    """

    name: str
    type: bytes = FILE
    mode: int = 0o644
    uid: int = 0
    gid: int = 0
    mtime: float = 0
    size: int = 0
    link: str = ""
    major: int = 0
    minor: int = 0
    xattrs: dict[str, bytes] = {}
    segments: list[tuple[int, int]] | None = None


def encode_tar_header(entry: TarEntry) -> bytes:
    """Return an entry's header blocks. Its data (only the segments, if sparse) must follow, padded to whole blocks."""
    if entry.segments is None:
        return _encode_with_pax(entry, {})
    listing = sparse_files.encode_sparse_map(entry.segments, entry.size)
    records = {
        key.encode(): _encode(value) for key, value in sparse_files.sparse_pax_records(entry.name, entry.size).items()
    }
    stored = len(listing) + sum(length for _, length in entry.segments)
    return _encode_with_pax(entry._replace(name=sparse_files.PLACEHOLDER_NAME, size=stored), records) + listing


def _encode_with_pax(entry: TarEntry, records: dict[bytes, bytes]) -> bytes:
    name = _encode(entry.name)
    link = _encode(entry.link)
    for attribute, content in entry.xattrs.items():
        records[(PAX_XATTR_PREFIX + attribute).encode()] = content
    if len(name) > 100 or not name.isascii():
        records[b"path"] = name
    if len(link) > 100 or not link.isascii():
        records[b"linkpath"] = link
    if entry.uid > _MAX_ID:
        records[b"uid"] = b"%d" % entry.uid
    if entry.gid > _MAX_ID:
        records[b"gid"] = b"%d" % entry.gid
    if entry.size > _MAX_SIZE and entry.segments is None:
        records[b"size"] = b"%d" % entry.size
    if not records:
        return _ustar_block(entry, entry.type, name, link, entry.size)
    data = b"".join(_pax_record(key, value) for key, value in records.items())
    pax = _ustar_block(entry, PAX, b"PaxHeaders/" + name[-80:], b"", len(data))
    return pax + data + tar_block_padding(len(data)) + _ustar_block(entry, entry.type, name, link, entry.size)


def tar_block_padding(size: int) -> bytes:
    return bytes(-size % BLOCK_SIZE)


def end_of_archive() -> bytes:
    return bytes(2 * BLOCK_SIZE)


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _ustar_block(entry: TarEntry, kind: bytes, name: bytes, link: bytes, size: int) -> bytes:
    numbers = b"%07o\0%07o\0%07o\0%b%011o\0        " % (
        entry.mode & 0o7777,
        min(entry.uid, _MAX_ID),
        min(entry.gid, _MAX_ID),
        _encode_size(size, binary=entry.segments is not None),
        min(max(int(entry.mtime), 0), _MAX_SIZE),
    )
    device = b"%07o\0%07o\0" % (entry.major, entry.minor)
    block = _USTAR_HEADER.pack(name, numbers, kind, link, b"ustar\x0000", device)
    return block[:148] + b"%06o\0 " % sum_block(block) + block[156:]


def sum_block(block: bytes) -> int:
    """Return `sum(block)`, several times faster. Adler-32's low half is a sum modulo 65521, which 256 bytes cannot reach."""
    return (adler32(block[:256], 0) & 0xFFFF) + (adler32(block[256:], 0) & 0xFFFF)


def _encode_size(size: int, *, binary: bool) -> bytes:
    """Encode the size field in octal, or in base 256 if `binary` is set and the size does not fit.

    Sparse members need base 256 because Python's tarfile treats a pax size record as the file's expanded size.
    """
    if binary and size > _MAX_SIZE:
        return b"\x80" + size.to_bytes(11, "big")
    return b"%011o\0" % min(size, _MAX_SIZE)


def _pax_record(key: bytes, value: bytes) -> bytes:
    rest = b" " + key + b"=" + value + b"\n"
    length = len(rest) + len(str(len(rest)))
    if len(str(length)) != len(str(len(rest))):
        length = len(rest) + len(str(length))
    return str(length).encode() + rest
