"""Encodes an incremental transfer of a build context: a directory listing, plus the contents of the files that the daemon lacks.

    transfer   record(listing) record(numbers) chunk…
    listing    record(entry)…, each directory before its contents
    numbers    listing indexes of the files whose contents follow
    chunk      a file's index and record(data); an empty chunk ends the file

A record is a four-byte length followed by that many bytes. The entry format depends on the client, and ENTRY_HEADER describes
Shoal's. The daemon updates its mirrors in this format. The module performs no I/O.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterator

MAX_LISTING = 256 << 20  # bytes
CHUNK_HEADER = struct.Struct(">II")  # file index, data length
ENTRY_HEADER = struct.Struct(">IQqQ16s")  # mode, size, mtime in seconds, device, stamp; then path, NUL, link


def encode_transfer_record(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def decode_transfer_records(data: bytes) -> Iterator[bytes]:
    """Yield the payload of each record. Raises ValueError if the last one is truncated."""
    offset = 0
    while offset < len(data):
        start = offset + 4
        offset = start + int.from_bytes(data[offset:start], "big")
        if offset > len(data):
            raise ValueError("truncated record")
        yield data[start:offset]


def encode_transfer_header(listing: bytes, indexes: Collection[int]) -> bytes:
    """Encode the part of a transfer that precedes the chunks."""
    return encode_transfer_record(listing) + encode_transfer_record(struct.pack(f">{len(indexes)}I", *indexes))


def encode_transfer_chunk(index: int, data: bytes) -> bytes:
    return CHUNK_HEADER.pack(index, len(data)) + data
