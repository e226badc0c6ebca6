"""What is in a folder, as a list on disk: by it two folders are compared without their bytes, and what has not changed is not read again.

A list has a key of its own, by which blocks get their fingerprints, then all entries in the order of a walk: a folder comes before
what is in it, and names are sorted. Standard library, msgspec and cryptography only: child processes use this.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

BLOCK_SIZE = 1 << 14  # bytes that are compared, and sent, as one: most databases write pages of 8 or 16 KiB
FINGERPRINT_SIZE = 16  # bytes of a block's fingerprint
ZERO_FINGERPRINT = bytes(FINGERPRINT_SIZE)  # that of a block of zeros
FINGERPRINT_KEY_SIZE = 16  # bytes
_HEADER = struct.Struct(">Q16s")
_LENGTH = struct.Struct(">I")
_ZEROS = bytes(BLOCK_SIZE)


class ManifestEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`path` below the folder, b"" for itself. `mode` with the kind. `target` of a symbolic link, `device` of a device. `first`: the path
    of the first one of the same hard link. `marks`: the blocks' fingerprints. `inode` and `changed` (ns) tell on the folder's own
    machine whether the content is still the same."""

    path: bytes
    mode: int
    uid: int = 0
    gid: int = 0
    modified: int = 0  # ns
    size: int = 0
    device: int = 0
    target: bytes = b""
    first: bytes = b""
    attributes: tuple[tuple[str, bytes], ...] = ()
    marks: bytes = b""
    inode: int = 0
    changed: int = 0

    @property
    def file_type(self) -> int:
        return stat.S_IFMT(self.mode)

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.mode) and not self.first

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def metadata(self) -> tuple[object, ...]:
        """All that another machine is to have as well, but the content and what the kind says."""
        return self.mode, self.uid, self.gid, self.modified, self.size, self.attributes


class BlockFingerprinter:
    """GMAC with a key that is never told to who writes the blocks: two different ones have the same one as good as never, and it is made
    five times as fast as a hash."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)

    def fingerprint(self, block: memoryview) -> bytes:
        if _ZEROS.startswith(block):  # `==` would compare a view byte by byte
            return ZERO_FINGERPRINT
        return self._cipher.encrypt(_ZEROS[:12], b"", block)


def walk_order_key(path: bytes) -> list[bytes]:
    """Sorts paths as they are met on a walk."""
    return path.split(b"/")


class ManifestWriter:
    """Writes a list to a file. It counts once `close` has returned."""

    def __init__(self, path: Path, key: bytes) -> None:
        self._path = path
        self._key = key
        self._encoder = msgspec.msgpack.Encoder()
        self._file = path.with_suffix(".new").open("wb", buffering=1 << 20)
        self._file.write(_HEADER.pack(0, key))

    def add(self, entry: ManifestEntry) -> None:
        data = self._encoder.encode(entry)
        self._file.write(_LENGTH.pack(len(data)))
        self._file.write(data)

    def close(self, since: int) -> None:
        """`since`: ns, see Listing."""
        self._file.write(_LENGTH.pack(0))
        self._file.seek(0)
        self._file.write(_HEADER.pack(since, self._key))
        self._file.flush()
        os.fdatasync(self._file.fileno())
        self._file.close()
        os.rename(self._path.with_suffix(".new"), self._path)


class ManifestReader:
    """A list on its way through the folder that it is compared with. `since`: in ns by the machine's clock; files that changed before have
    the content that the list says as long as their times are the same."""

    def __init__(self, path: Path | None) -> None:
        self.since, self.key = 0, b""
        self._entries: Iterator[ManifestEntry] = iter(())
        if path is not None:
            file = path.open("rb", buffering=1 << 20)
            self.since, self.key = _HEADER.unpack(file.read(_HEADER.size))
            self._entries = _read_entries(file)
        self._next = next(self._entries, None)

    def advance_to(self, path: bytes | None) -> tuple[list[ManifestEntry], ManifestEntry | None]:
        """(entries before `path`, the one of `path`). None: all that are left."""
        passed: list[ManifestEntry] = []
        if self._next is None or self._next.path != path:
            key = None if path is None else walk_order_key(path)
            while self._next is not None and (key is None or walk_order_key(self._next.path) < key):
                passed.append(self._next)
                self._next = next(self._entries, None)
            if self._next is None or self._next.path != path:
                return passed, None
        found, self._next = self._next, next(self._entries, None)
        return passed, found


def read_manifest_header(listing: Path) -> tuple[int, bytes]:
    """Its `since` and `key`."""
    with listing.open("rb") as file:
        since, key = _HEADER.unpack(file.read(_HEADER.size))
        return since, key


def _read_entries(file: BinaryIO) -> Iterator[ManifestEntry]:
    decoder = msgspec.msgpack.Decoder(ManifestEntry)
    with file:
        while (length := _LENGTH.unpack(file.read(_LENGTH.size))[0]) > 0:
            yield decoder.decode(file.read(length))
