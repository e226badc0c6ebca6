"""Defines the manifest: a file that lists a directory tree, so that trees can be compared without reading unchanged data.

A manifest starts with a timestamp and the key for its block fingerprints. Entries follow in walk order: sorted by name, with each
directory before its contents. Child processes use this module, so it imports only the standard library, msgspec and cryptography.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

BLOCK_SIZE = 1 << 14  # bytes; unit of comparison and transfer (most databases write 8 or 16 KiB pages)
FINGERPRINT_SIZE = 16  # bytes
ZERO_FINGERPRINT = bytes(FINGERPRINT_SIZE)  # of an all-zero block
FINGERPRINT_KEY_SIZE = 16  # bytes
_HEADER = struct.Struct(">Q16s")
_LENGTH = struct.Struct(">I")
_ZEROS = bytes(BLOCK_SIZE)


class FileManifestEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Describes one file, directory, link or device.
    `path` is relative to the root, which is b"". `mode` includes the file type, and `target` is a symlink's target. `hardlink_source`
    is the first path to the same inode, and `fingerprints` holds one per block, concatenated. `inode` and `ctime_ns` detect changes,
    and are meaningful only on the node that wrote the manifest.
    """

    path: bytes
    mode: int
    uid: int = 0
    gid: int = 0
    mtime_ns: int = 0
    size: int = 0
    device: int = 0
    target: bytes = b""
    hardlink_source: bytes = b""
    xattrs: tuple[tuple[str, bytes], ...] = ()
    fingerprints: bytes = b""
    inode: int = 0
    ctime_ns: int = 0

    @property
    def file_type(self) -> int:
        return stat.S_IFMT(self.mode)

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.mode) and not self.hardlink_source

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def metadata(self) -> tuple[object, ...]:
        """Return the replicated attributes, excluding the content and type-specific fields."""
        return self.mode, self.uid, self.gid, self.mtime_ns, self.size, self.xattrs


class BlockFingerprinter:
    """Fingerprints blocks with GMAC, five times as fast as a hash. Containers never learn the key, so collisions are negligible."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)

    def fingerprint(self, block: memoryview) -> bytes:
        if _ZEROS.startswith(block):  # `==` would compare a view byte by byte
            return ZERO_FINGERPRINT
        return self._cipher.encrypt(_ZEROS[:12], b"", block)


def walk_order_key(path: bytes) -> list[bytes]:
    return path.split(b"/")


class FileManifestWriter:
    """Writes a manifest. The file appears under its final name only when `close` completes."""

    def __init__(self, path: Path, key: bytes) -> None:
        self._path = path
        self._key = key
        self._encoder = msgspec.msgpack.Encoder()
        self._file = path.with_suffix(".new").open("wb", buffering=1 << 20)
        self._file.write(_HEADER.pack(0, key))

    def add(self, entry: FileManifestEntry) -> None:
        data = self._encoder.encode(entry)
        self._file.write(_LENGTH.pack(len(data)))
        self._file.write(data)

    def close(self, since: int) -> None:
        """Make the manifest durable. `since` is in ns; see FileManifestReader."""
        self._file.write(_LENGTH.pack(0))
        self._file.seek(0)
        self._file.write(_HEADER.pack(since, self._key))
        self._file.flush()
        os.fdatasync(self._file.fileno())
        self._file.close()
        os.rename(self._path.with_suffix(".new"), self._path)


class FileManifestReader:
    """Reads a manifest in step with a directory walk.

    `since` is a wall-clock time in ns. A file is known to be unchanged if its ctime matches its entry and is earlier than `since`.
    """

    def __init__(self, path: Path | None) -> None:
        self.since, self.key = 0, b""
        self._entries: Iterator[FileManifestEntry] = iter(())
        if path is not None:
            file = path.open("rb", buffering=1 << 20)
            self.since, self.key = _HEADER.unpack(file.read(_HEADER.size))
            self._entries = _read_entries(file)
        self._next = next(self._entries, None)

    def advance_to(self, path: bytes | None) -> tuple[list[FileManifestEntry], FileManifestEntry | None]:
        """Return the unread entries before `path`, and the entry for `path`, if any. Pass None to consume all entries."""
        skipped: list[FileManifestEntry] = []
        if self._next is None or self._next.path != path:
            key = None if path is None else walk_order_key(path)
            while self._next is not None and (key is None or walk_order_key(self._next.path) < key):
                skipped.append(self._next)
                self._next = next(self._entries, None)
            if self._next is None or self._next.path != path:
                return skipped, None
        entry, self._next = self._next, next(self._entries, None)
        return skipped, entry


def read_file_manifest_header(manifest: Path) -> tuple[int, bytes]:
    """Return the manifest's `since` timestamp and fingerprint key."""
    with manifest.open("rb") as file:
        since, key = _HEADER.unpack(file.read(_HEADER.size))
        return since, key


def _read_entries(file: BinaryIO) -> Iterator[FileManifestEntry]:
    decoder = msgspec.msgpack.Decoder(FileManifestEntry)
    with file:
        while (length := _LENGTH.unpack(file.read(_LENGTH.size))[0]) > 0:
            yield decoder.decode(file.read(length))
