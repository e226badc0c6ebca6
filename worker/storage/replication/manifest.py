"""Defines the manifest: a file in which a replica lists its directory tree, so that the primary sends only what differs.

A manifest starts with 8 unused bytes and the key for its block fingerprints. Entries follow in walk order: sorted by name, with each
directory before its contents. Child processes use this module, so it imports only the standard library, msgspec and cryptography.
"""

from __future__ import annotations

import stat
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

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


def write_file_manifest(path: Path, key: bytes, entries: Iterable[FileManifestEntry]) -> None:
    with path.open("wb", buffering=1 << 20) as file:
        file.write(_HEADER.pack(0, key))
        for entry in entries:
            data = msgspec.msgpack.encode(entry)
            file.write(_LENGTH.pack(len(data)))
            file.write(data)
        file.write(_LENGTH.pack(0))


def read_file_manifest(path: Path) -> Iterator[FileManifestEntry]:
    decoder = msgspec.msgpack.Decoder(FileManifestEntry)
    with path.open("rb", buffering=1 << 20) as file:
        file.seek(_HEADER.size)
        while (length := _LENGTH.unpack(file.read(_LENGTH.size))[0]) > 0:
            yield decoder.decode(file.read(length))
