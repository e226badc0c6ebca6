"""A folder as a client tells it to a daemon that may have most of it already: a listing, and the contents that the daemon lacks. Pure.

    transfer   record(listing) record(numbers) piece…
    listing    record(description)…, each folder before what is in it
    numbers    of the files whose contents follow, by their places in the listing
    piece      a file's number, and record(data); one without data ends the file

A record is four bytes of length and as many bytes. What a description holds depends on the client; `describe` writes Shoal's own.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Collection, Iterator

BUILD_PATH = "/shoal/v1/build"  # POST /build for a body of record(Dockerfile) and a transfer
MAX_LISTING = 256 << 20  # bytes
CHUNK_HEADER = struct.Struct(">II")  # the file's number, the data's length
ENTRY_HEADER = struct.Struct(
    ">IQqQ16s"
)  # st_mode, size, mtime in seconds, device, stamp; then the path, a zero and the link
_STAMP = struct.Struct(">qQ")
_SECOND = 1_000_000_000
_TICK, _COARSE_TICK = _SECOND // 50, 2 * _SECOND  # of the kernel's clock for files, twice over; of FAT's


def encode_record(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def decode_records(data: bytes) -> Iterator[bytes]:
    """Raises ValueError where the last one is cut."""
    at = 0
    while at < len(data):
        start = at + 4
        at = start + int.from_bytes(data[at:start], "big")
        if at > len(data):
            raise ValueError("it ends in the middle of a record")
        yield data[start:at]


def encode_transfer_header(listing: bytes, numbers: Collection[int]) -> bytes:
    """What comes before a transfer's pieces."""
    return encode_record(listing) + encode_record(struct.pack(f">{len(numbers)}I", *numbers))


def encode_chunk(number: int, data: bytes) -> bytes:
    return CHUNK_HEADER.pack(number, len(data)) + data


def encode_entry(name: str, mode: int, status: os.stat_result, link: str, now: int) -> bytes:
    """`link`: a symbolic one's target, or an earlier name of the same file. `now`: nanoseconds, of before the status was asked for.

    The stamp differs whenever the content may: programs can set a file's mtime back, but not its ctime.
    """
    changed = status.st_ctime_ns
    stamp = _STAMP.pack(changed, status.st_ino) if is_timestamp_reliable(changed, now) else os.urandom(_STAMP.size)
    facts = ENTRY_HEADER.pack(mode, status.st_size, status.st_mtime_ns // _SECOND, status.st_rdev, stamp)
    return facts + os.fsencode(f"{name}\0{link}")


def is_timestamp_reliable(moment: int, now: int) -> bool:
    """Whether a change after `now` gives a file another time than `moment`: within one tick of its file system's clock it does not."""
    return moment < now - (_TICK if moment % _SECOND else _COARSE_TICK)
