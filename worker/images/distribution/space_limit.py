"""Lets a background pull fail before it takes disk space that applications need (worker/images/download_space.py)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path

from worker.images.download_space import DownloadSpace, space_shortage
from worker.images.tar.compression import CHUNK_SIZE, decompress
from worker.images.tar.tarformat import DIRECTORY
from worker.images.tar.tarread import TarByteReader, read_tar_entries

DISK_USAGE_FACTOR = 4  # estimates a layer's blob and its unpacked files, relative to the blob
_DISK_BLOCK_SIZE = 4096


@dataclass
class PullLimit:
    """Keeps a pull above the applications' reserve.

    - `spare_bytes`: a stricter limit for an image that nothing waits for, or None.
    - `is_deferred`: set if only that limit has refused the pull.
    """

    spare_bytes: int | None = None
    is_deferred: bool = False


_limit: ContextVar[PullLimit | None] = ContextVar("pull limit", default=None)


@contextmanager
def limit_pull_space(limit: PullLimit) -> Iterator[None]:
    token = _limit.set(limit)
    try:
        yield
    finally:
        _limit.reset(token)


def is_pull_for_move() -> bool:
    limit = _limit.get()
    return limit is not None and limit.spare_bytes is None


def claim_pull_space(space: DownloadSpace, size: int) -> AbstractContextManager[None]:
    """Claim `size` bytes for the block. Raises NoSpace if they exceed the caller's limit."""
    limit = _limit.get()
    if limit is None:
        return space.claim(size)

    space.require(size, "the image")
    if limit.spare_bytes is not None and size + space.claimed_bytes >= limit.spare_bytes:
        limit.is_deferred = True
        raise space_shortage(size, "the image")
    return space.claim(size)


def measure_unpacked_size(blob: Path, max_bytes: int) -> int:
    """Return the disk space of a layer's files, but at most `max_bytes`. Raises InvalidArgument, OSError."""
    total = 0
    with blob.open("rb") as file:
        chunks = decompress(file.read(CHUNK_SIZE), iter(lambda: file.read(CHUNK_SIZE), b""))
        for entry, _ in read_tar_entries(TarByteReader(chunks)):
            padding = -entry.size % _DISK_BLOCK_SIZE
            total += _DISK_BLOCK_SIZE if entry.type == DIRECTORY else entry.size + padding
            if total >= max_bytes:
                return max_bytes
    return total
