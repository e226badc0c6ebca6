"""What clients say of their files, Shoal's own and BuildKit's, in one form. Runs in child processes."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from common.errors import InvalidArgument
from common.listing import STATUS, records
from common.protowire import signed, split
from worker.images.tar.applier import parts_of

# Bits of Go's os.FileMode; the first kind that fits counts.
_KINDS = (
    (1 << 31, stat.S_IFDIR), (1 << 27, stat.S_IFLNK), (1 << 25, stat.S_IFIFO), (1 << 24, stat.S_IFSOCK),
    (1 << 21, stat.S_IFCHR), (1 << 26, stat.S_IFBLK),
)  # fmt: skip
_SPECIAL = ((1 << 23, stat.S_ISUID), (1 << 22, stat.S_ISGID), (1 << 20, stat.S_ISVTX))
_SHORT = 64  # characters of a path that can be neither too deep nor too long in a part


class Item(NamedTuple):
    """`mode` as st_mode; `mtime` in nanoseconds; `link` of a regular file makes it a hard link. `stamp` changes whenever the content may
    have; it is empty where the client has nothing to tell that by but size and time."""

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


def read_listing(listing: bytes, client: str, known: Mapping[bytes, Item]) -> dict[bytes, Item]:
    """The items by their descriptions, in order; those that are `known` are not read again. Raises InvalidArgument.

    Nothing among them leads out of their folder: each one's parent is a folder that came before, never a link.
    """
    read, found, modes = _READERS[client], {}, {"": stat.S_IFDIR}
    try:
        for description in records(listing):
            item = found[description] = known.get(description) or read(description)
            _check(item, modes)
            modes[item.path] = item.mode
    except (ValueError, IndexError, KeyError, TypeError, AttributeError, OverflowError) as error:
        raise InvalidArgument(f"the client sent a list of files that cannot be read: {error}") from None
    return found


def _check(item: Item, modes: Mapping[str, int]) -> None:
    name = item.path
    parent, _, last = name.rpartition("/")
    if name.startswith("/") or not stat.S_ISDIR(modes.get(parent, 0)) or last in ("", ".", "..") or "\0" in name:
        raise InvalidArgument(f"the client sent a file named {name!r}, whose folder it did not send before")
    if name in modes:
        raise InvalidArgument(f"the client sent {name!r} twice")
    if item.link and ("\0" in item.link or (stat.S_ISREG(item.mode) and not stat.S_ISREG(modes.get(item.link, 0)))):
        raise InvalidArgument(f"the client sent {name!r} as a link to {item.link!r}, which is no file")
    if len(name) >= _SHORT:
        parts_of(name)


def _of_shoal(description: bytes) -> Item:
    if len(description) < STATUS.size:
        raise ValueError("a description is too short")
    mode, size, seconds, device, stamp = STATUS.unpack_from(description)
    path, _, link = os.fsdecode(description[STATUS.size :]).partition("\0")
    return Item(path, mode & 0xFFFF, size, seconds * 1_000_000_000, link, device & 0xFFFFFFFF, stamp=stamp)


def _of_buildkit(packet: bytes) -> Item:
    """The field `stat` of fsutil's Packet, by the numbers in worker/buildkit/session_messages.py."""
    fields = [*split(_numbered(packet)[2])]
    field = {number: value for number, _, value in fields}.get
    pairs = [_numbered(value) for number, _, value in fields if number == 10]
    return Item(
        path=os.fsdecode(field(1, b"")),
        mode=_mode(field(2, 0)),
        size=signed(field(5, 0)),
        mtime=signed(field(6, 0)),
        link=os.fsdecode(field(7, b"")),
        device=os.makedev(field(8, 0), field(9, 0)),
        uid=field(3, 0) & 0xFFFFFFFF,
        gid=field(4, 0) & 0xFFFFFFFF,
        xattrs=tuple(sorted((os.fsdecode(pair[1]), pair.get(2, b"")[:]) for pair in pairs)),
    )


def _numbered(message: bytes) -> dict[int, Any]:
    return {number: value for number, _, value in split(message)}


def _mode(go: int) -> int:
    if go <= 0o777:
        return stat.S_IFREG | go
    kind = next((kind for bit, kind in _KINDS if go & bit), stat.S_IFREG)
    return kind | go & 0o777 | sum(special for bit, special in _SPECIAL if go & bit)


_READERS: dict[str, Callable[[bytes], Item]] = {"shoal": _of_shoal, "buildkit": _of_buildkit}
