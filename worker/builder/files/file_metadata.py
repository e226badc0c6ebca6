"""Parses the file listings of Shoal and BuildKit clients into one format. Runs in helper processes."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from common.errors import InvalidArgument
from common.protocol.context_transfer import ENTRY_HEADER, decode_transfer_records
from common.protocol.protowire import iter_protobuf_fields, to_signed64
from worker.images.tar.extractor import split_tar_member_name

# Type bits of Go's os.FileMode. The first match wins.
_GO_FILE_TYPES = (
    (1 << 31, stat.S_IFDIR), (1 << 27, stat.S_IFLNK), (1 << 25, stat.S_IFIFO), (1 << 24, stat.S_IFSOCK),
    (1 << 21, stat.S_IFCHR), (1 << 26, stat.S_IFBLK),
)  # fmt: skip
_GO_SPECIAL_BITS = ((1 << 23, stat.S_ISUID), (1 << 22, stat.S_ISGID), (1 << 20, stat.S_ISVTX))
_SAFE_PATH_LENGTH = 64  # shorter paths cannot exceed the depth or name length limit


class FileMetadata(NamedTuple):
    """One file in a client's listing. `mode` is an st_mode and `mtime` is in nanoseconds.

    A regular file with `link` is a hard link. `stamp` changes whenever the content may have changed; it is empty if the client
    reports only size and mtime.
    """

    path: str
    mode: int
    size: int
    mtime: int
    link: str
    device: int
    uid: int = 0
    gid: int = 0
    xattrs: tuple[tuple[str, bytes], ...] = ()
    stamp: bytes = b""

    @property
    def has_content(self) -> bool:
        return stat.S_ISREG(self.mode) and not self.link and self.size > 0


def parse_context_file_listing(
    listing: bytes, client: str, cached: Mapping[bytes, FileMetadata]
) -> dict[bytes, FileMetadata]:
    """Return the files in order, keyed by each entry's raw bytes. Entries found in `cached` are not parsed again.

    To keep paths inside the root, each parent must be a directory listed earlier, never a link. Raises InvalidArgument.
    """
    read, items, modes = _READERS[client], {}, {"": stat.S_IFDIR}
    try:
        for description in decode_transfer_records(listing):
            item = items[description] = cached.get(description) or read(description)
            _validate_item(item, modes)
            modes[item.path] = item.mode
    except (ValueError, IndexError, KeyError, TypeError, AttributeError, OverflowError) as error:
        raise InvalidArgument(f"invalid file listing from the client: {error}") from None
    return items


def _validate_item(item: FileMetadata, modes: Mapping[str, int]) -> None:
    name = item.path
    parent, _, last = name.rpartition("/")
    if name.startswith("/") or not stat.S_ISDIR(modes.get(parent, 0)) or last in ("", ".", "..") or "\0" in name:
        raise InvalidArgument(
            f"invalid file listing from the client: {name!r} is not a valid path under a previously listed directory"
        )
    if name in modes:
        raise InvalidArgument(f"invalid file listing from the client: duplicate entry {name!r}")
    if item.link and ("\0" in item.link or (stat.S_ISREG(item.mode) and not stat.S_ISREG(modes.get(item.link, 0)))):
        raise InvalidArgument(
            f"invalid file listing from the client: link {name!r} has an invalid target {item.link!r}"
        )
    if len(name) >= _SAFE_PATH_LENGTH:
        split_tar_member_name(name)


def _parse_shoal_item(description: bytes) -> FileMetadata:
    if len(description) < ENTRY_HEADER.size:
        raise ValueError("entry is truncated")
    mode, size, seconds, device, stamp = ENTRY_HEADER.unpack_from(description)
    path, _, link = os.fsdecode(description[ENTRY_HEADER.size :]).partition("\0")
    return FileMetadata(path, mode & 0xFFFF, size, seconds * 1_000_000_000, link, device & 0xFFFFFFFF, stamp=stamp)


def _parse_buildkit_item(packet: bytes) -> FileMetadata:
    """Parse the `stat` field of an fsutil Packet, using the field numbers in worker/builder/buildkit/session_messages.py."""
    fields = [*iter_protobuf_fields(_fields_by_number(packet)[2])]
    field = {number: value for number, _, value in fields}.get
    pairs = [_fields_by_number(value) for number, _, value in fields if number == 10]
    return FileMetadata(
        path=os.fsdecode(field(1, b"")),
        mode=_from_go_mode(field(2, 0)),
        size=to_signed64(field(5, 0)),
        mtime=to_signed64(field(6, 0)),
        link=os.fsdecode(field(7, b"")),
        device=os.makedev(field(8, 0), field(9, 0)),
        uid=field(3, 0) & 0xFFFFFFFF,
        gid=field(4, 0) & 0xFFFFFFFF,
        xattrs=tuple(sorted((os.fsdecode(pair[1]), pair.get(2, b"")[:]) for pair in pairs)),
    )


def _fields_by_number(message: bytes) -> dict[int, Any]:
    return {number: value for number, _, value in iter_protobuf_fields(message)}


def _from_go_mode(go_mode: int) -> int:
    if go_mode <= 0o777:
        return stat.S_IFREG | go_mode
    kind = next((kind for bit, kind in _GO_FILE_TYPES if go_mode & bit), stat.S_IFREG)
    return kind | go_mode & 0o777 | sum(special for bit, special in _GO_SPECIAL_BITS if go_mode & bit)


_READERS: dict[str, Callable[[bytes], FileMetadata]] = {"shoal": _parse_shoal_item, "buildkit": _parse_buildkit_item}
