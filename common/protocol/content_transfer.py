"""Encodes the content-addressed transfer of a file tree, which carries project files and build contexts. It performs no I/O.

The client first posts a prefix of each file's digest to MISSING_CONTENT_PATH, and receives one bit per prefix, set if the daemon lacks
that content. It then posts a transfer to the endpoint that uses the tree:

    transfer   gzip(record(entry)… record() content… record())
    content    record(digest), followed by as many bytes as the entries with that digest declare

Records are those of context_transfer.py. Every request has the parameters `stack`, which selects the content store, and `tree`, which
names the tree across its versions. If content was evicted between the two requests, the second fails with 409 and changes nothing.

A daemon that lacks much of the content, such as a new manager, may find it in the stack's images. The client then posts the size and the
prefix of each missing file to RECOVER_CONTENT_PATH, and receives the bits again.
"""

from __future__ import annotations

import gzip
import struct
import sys
import zlib
from collections.abc import Iterable, Iterator, Sequence

from common.fs.file_tree import CHUNK_SIZE, TreeEntry

MISSING_CONTENT_PATH = "/shoal/v1/content/missing"
RECOVER_CONTENT_PATH = "/shoal/v1/content/recover"  # searches `image`, and the stages of the service `stages`
FILES_FROM_CONTENT_PATH = (
    "/shoal/v1/content/files"  # stores the tree as the stack's files image `tag`, which follows `deployed`
)
BUILD_FROM_CONTENT_PATH = "/shoal/v1/content/build"  # like POST /build; the body is record(Dockerfile) and a transfer

# Each top-level directory of a build's tree is one context.
MAIN_CONTEXT_DIRECTORY = "context"
TREE_CONTEXT_SCHEME = "tree:"  # precedes the directory of a named context
WHOLE_CONTEXT_NEEDED = "the base image has ONBUILD triggers, which need the whole build context"

PREFIX_SIZE = 6  # a collision only causes a 409 response
SIZED_PREFIX = struct.Struct(f">I{PREFIX_SIZE}s")  # the size is modulo SIZE_MODULUS
SIZE_MODULUS = 1 << 32
MAX_TREE_ENTRIES = 2_000_000
MAX_RECORD_SIZE = 16 << 10
END_RECORD = bytes(4)

_ENTRY_HEADER = struct.Struct(">16sQqHII")  # digest, size, mtime, mode, uid, gid; then name, NUL, link
_COMPRESSION_LEVEL = 3
_SAMPLE_SIZE = 1 << 10
_SAMPLE_INTERVAL = 32 << 10


def encode_tree_entry(entry: TreeEntry) -> bytes:
    header = _ENTRY_HEADER.pack(entry.digest, entry.size, entry.mtime, entry.mode, entry.uid, entry.gid)
    return header + f"{entry.name}\0{entry.link}".encode(errors="surrogateescape")


def decode_tree_entry(record: bytes) -> TreeEntry:
    """Reverse `encode_tree_entry`. Raises ValueError."""
    if len(record) <= _ENTRY_HEADER.size:
        raise ValueError("an entry is truncated")
    digest, size, mtime, mode, uid, gid = _ENTRY_HEADER.unpack_from(record)
    name, _, link = record[_ENTRY_HEADER.size :].decode(errors="surrogateescape").partition("\0")
    return TreeEntry(name, mode, size, digest, link, mtime, uid, gid)


def encode_bitmap(flags: Sequence[bool]) -> bytes:
    bitmap = bytearray((len(flags) + 7) // 8)
    for index, flag in enumerate(flags):
        bitmap[index // 8] |= flag << index % 8
    return bytes(bitmap)


def is_bit_set(bitmap: bytes, index: int) -> bool:
    return bool(bitmap[index // 8] >> index % 8 & 1)


def batch_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Merge small chunks into batches of at least CHUNK_SIZE, except for the last."""
    batch = bytearray()
    for chunk in chunks:
        batch += chunk
        if len(batch) >= CHUNK_SIZE:
            yield bytes(batch)
            batch.clear()
    if batch:
        yield bytes(batch)


def compress_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a gzip member per batch. Incompressible batches are stored, because deflating them would limit a fast link."""
    for batch in batch_chunks(chunks):
        yield _compress(batch) if _is_compressible(batch) else gzip.compress(batch, 0, mtime=0)


def _compress(batch: bytes) -> bytes:
    """Use ISA-L where Shoal installs it. It is about three times as fast as zlib, for the same size."""
    if sys.platform != "linux":
        return gzip.compress(batch, _COMPRESSION_LEVEL, mtime=0)
    from isal import isal_zlib

    return isal_zlib.compress(batch, _COMPRESSION_LEVEL, wbits=16 + zlib.MAX_WBITS)


def _is_compressible(batch: bytes) -> bool:
    sample = b"".join(batch[start : start + _SAMPLE_SIZE] for start in range(0, len(batch), _SAMPLE_INTERVAL))
    return len(zlib.compress(sample, 1)) < len(sample)
