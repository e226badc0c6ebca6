"""Lets a background pull fail before it downloads layers that would fill the disk."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from common.errors import NoSpace

DISK_USAGE_FACTOR = 4  # a layer's blob and its unpacked files, relative to the blob

_spare_bytes: ContextVar[int | None] = ContextVar("spare_bytes", default=None)


@contextmanager
def limit_pull_space(spare_bytes: int) -> Iterator[None]:
    token = _spare_bytes.set(spare_bytes)
    try:
        yield
    finally:
        _spare_bytes.reset(token)


def check_pull_space(download_size: int) -> None:
    """Raise NoSpace if layers of that many compressed bytes exceed the caller's limit."""
    spare = _spare_bytes.get()
    needed = download_size * DISK_USAGE_FACTOR
    if spare is not None and needed >= spare:
        raise NoSpace(f"the disk cannot spare the {needed // 10**6 + 1} MB that the image needs: free some space")
