"""Keeps Shoal's own downloads out of the disk space that is reserved for applications.

An image that a move needs and a replica of a registry blob follow one rule: the download starts if it fits above that reserve, next
to all downloads in progress. A pull for a user or for a starting task always starts, but it counts too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from common.errors import NoSpace


class DownloadSpace:
    """Tracks the downloads in progress. `measure` returns the free bytes above the reserve.

    A download counts in full until it ends, although part of it is already on the disk.
    """

    def __init__(self, measure: Callable[[], int]) -> None:
        self.measure = measure
        self.claimed_bytes = 0
        self.unpacked_sizes: dict[
            str, int
        ] = {}  # of the few layers that were measured, so that a retry downloads nothing

    def can_fit(self, size: int) -> bool:
        return size == 0 or size + self.claimed_bytes <= self.measure()

    def require(self, size: int, subject: str) -> None:
        """Raise NoSpace unless `size` more bytes fit. Claim them before the next `await`."""
        if not self.can_fit(size):
            raise space_shortage(size, subject)

    @contextmanager
    def claim(self, size: int) -> Iterator[None]:
        self.claimed_bytes += size
        try:
            yield
        finally:
            self.claimed_bytes -= size


def space_shortage(size: int, subject: str) -> NoSpace:
    return NoSpace(f"the disk cannot spare the {size // 10**6 + 1} MB that {subject} needs: free some space")
