"""Keeps a content store's contents on disk, by digest. Blocking.

Creating a file costs more than writing a few kilobytes, so small contents share a pack, as in Git:

    objects/<digest>    one content
    objects/<SHA-256>   a pack: record(table), then the contents. The table has their digests and sizes, and its hash names the pack

A file is renamed into place when it is complete, and never changes. Removing a content from a pack writes the others to a new pack.
A crash may lose contents, which the client then sends again.
"""

from __future__ import annotations

import hashlib
import os
import struct
from collections.abc import Iterable, Iterator, Mapping, Set
from contextlib import suppress
from functools import cached_property, lru_cache
from pathlib import Path

from common.errors import InvalidArgument
from common.fs.file_tree import DIGEST_SIZE, FileChanged, TreeEntry, read_verified
from common.protocol.context_transfer import encode_transfer_record

MAX_PACKED_SIZE = 16 << 10  # bytes of one content
_PACK_SIZE = 256 << 10  # small, because removing one content rewrites its pack
_CACHED_PACKS = 16  # contents are mostly read in the order in which they were added
_TABLE_ROW = struct.Struct(f">{DIGEST_SIZE}sI")
_MAX_TABLE_SIZE = _PACK_SIZE * _TABLE_ROW.size

_Location = tuple[str, int, int]  # the pack's name, an offset and a size


class ContentObjects:
    """Adds, reads and removes contents. Call `flush` after `add`. Contents of up to `max_packed_size` bytes are added to packs."""

    def __init__(self, directory: Path, incoming: Path, max_packed_size: int) -> None:
        self._directory = str(directory)
        self._incoming = str(incoming)
        self._max_packed_size = max_packed_size
        self._pending: dict[bytes, bytes] = {}
        self._pending_size = 0
        self._read_pack = lru_cache(_CACHED_PACKS)(_read_or_empty)

    def list_digests(self) -> Set[bytes]:
        return self._locations.keys()

    def read(self, entry: TreeEntry) -> Iterator[bytes]:
        """Yield an entry's content. Raises FileChanged if it is missing or damaged."""
        location = self._locations.get(entry.digest)
        if location is None:
            return read_verified(self._path(entry.digest.hex()), entry)

        data = self._read_packed(location)
        if len(data) != entry.size or _digest(data) != entry.digest:
            raise FileChanged(f"pack {location[0]} is damaged")
        return iter([data])

    def add(self, digest: bytes, size: int, chunks: Iterable[bytes | memoryview]) -> None:
        """Store a content, and replace a damaged copy. Raises InvalidArgument if it does not match the digest."""
        if size > self._max_packed_size:
            self._write_object(digest, _verify_chunks(chunks, digest))
            return

        data = b"".join(chunks)
        if _digest(data) != digest:
            raise _mismatch_error(digest)
        if digest in self._locations:
            if self._is_intact_in_pack(digest):
                return
            self.remove_damaged(digest)

        self._pending[digest] = data
        self._pending_size += size
        if self._pending_size >= _PACK_SIZE:
            self.flush()

    def flush(self) -> None:
        contents = self._pending
        self._pending = {}
        self._pending_size = 0
        self._write_contents(contents)

    def remove(self, digests: Set[bytes]) -> None:
        packs = set()
        for digest in digests & self._locations.keys():
            if location := self._locations.pop(digest):
                packs.add(location[0])
            self._unlink(digest.hex())
        for pack in packs:
            self._rewrite_pack(pack)

    def remove_damaged(self, digest: bytes) -> None:
        """Remove a content, and all damaged contents of its pack."""
        damaged = {digest}
        if location := self._locations.get(digest):
            neighbors = self._read_table(location[0]).keys() & self._locations.keys()
            damaged.update(other for other in neighbors if not self._is_intact_in_pack(other))
        self.remove(damaged)

    @cached_property
    def _locations(self) -> dict[bytes, _Location | None]:
        """Every stored digest. A content that has its own file has no location."""
        locations: dict[bytes, _Location | None] = {}
        with suppress(FileNotFoundError):
            for name in os.listdir(self._directory):
                if len(name) == 2 * DIGEST_SIZE:
                    locations.setdefault(bytes.fromhex(name), None)
                else:
                    locations.update(self._read_table(name))
        return locations

    def _read_table(self, pack: str) -> dict[bytes, _Location]:
        """Return the locations in a pack. A pack whose table is damaged is deleted."""
        table = b""
        with suppress(OSError), open(self._path(pack), "rb", buffering=0) as file:
            length = int.from_bytes(file.read(4), "big")
            table = file.read(min(length, _MAX_TABLE_SIZE))
        if hashlib.sha256(table).hexdigest() != pack:
            self._unlink(pack)
            return {}
        return _parse_table(pack, table)

    def _read_packed(self, location: _Location) -> bytes:
        pack, offset, size = location
        return self._read_pack(self._path(pack))[offset : offset + size]

    def _is_intact_in_pack(self, digest: bytes) -> bool:
        location = self._locations[digest]
        return location is not None and _digest(self._read_packed(location)) == digest

    def _rewrite_pack(self, pack: str) -> None:
        """Keep only the contents that are still located in the pack. It is deleted first, so that this needs no free space."""
        contents = {}
        for digest, location in self._read_table(pack).items():
            if self._locations.get(digest) == location:
                contents[digest] = self._read_packed(location)
                del self._locations[digest]

        self._unlink(pack)
        self._write_contents(contents)

    def _write_contents(self, contents: Mapping[bytes, bytes]) -> None:
        if len(contents) <= 1:
            for digest, data in contents.items():
                self._write_object(digest, [data])
            return

        table = b"".join(_TABLE_ROW.pack(digest, len(data)) for digest, data in contents.items())
        pack = hashlib.sha256(table).hexdigest()
        self._write_file(pack, [encode_transfer_record(table), b"".join(contents.values())])
        self._locations.update(_parse_table(pack, table))

    def _write_object(self, digest: bytes, chunks: Iterable[bytes | memoryview]) -> None:
        self._write_file(digest.hex(), chunks)
        self._locations.setdefault(digest, None)

    def _write_file(self, name: str, chunks: Iterable[bytes | memoryview]) -> None:
        with open(self._incoming, "wb") as file:
            file.writelines(chunks)
        os.rename(self._incoming, self._path(name))

    def _unlink(self, name: str) -> None:
        self._read_pack.cache_clear()  # a repaired pack can have the same name
        with suppress(FileNotFoundError):
            os.unlink(self._path(name))

    def _path(self, name: str) -> str:
        return f"{self._directory}/{name}"


def _read_or_empty(path: str) -> bytes:
    """Return a file's bytes. An unreadable file is empty, so its contents fail verification."""
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""


def _parse_table(pack: str, table: bytes) -> dict[bytes, _Location]:
    locations = {}
    offset = 4 + len(table)
    for digest, size in _TABLE_ROW.iter_unpack(table):
        locations[digest] = (pack, offset, size)
        offset += size
    return locations


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()[:DIGEST_SIZE]


def _verify_chunks(chunks: Iterable[bytes | memoryview], digest: bytes) -> Iterator[bytes | memoryview]:
    actual = hashlib.sha256()
    for chunk in chunks:
        actual.update(chunk)
        yield chunk
    if actual.digest()[:DIGEST_SIZE] != digest:
        raise _mismatch_error(digest)


def _mismatch_error(digest: bytes) -> InvalidArgument:
    return InvalidArgument(f"invalid transfer: a file does not match its digest {digest.hex()}")
