"""Tunes glibc's allocator so that a daemon returns unused memory to the operating system."""

from __future__ import annotations

import asyncio
import ctypes

_FIRST_TRIM_DELAY, _TRIM_INTERVAL = 1.0, 60.0  # seconds; startup is the first burst of allocations
_M_ARENA_MAX = -8  # see mallopt(3)
_MAX_ARENAS = 2


def limit_malloc_arenas() -> None:
    """Limit glibc's per-thread malloc arenas, which dozens of threads would each use only briefly. Call before starting threads."""
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(_M_ARENA_MAX, _MAX_ARENAS)


async def trim_heap_periodically() -> None:
    """Call malloc_trim periodically, forever. Bursts of work fragment the heap, and glibc would otherwise keep the freed memory."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    delay = _FIRST_TRIM_DELAY
    while trim:
        await asyncio.sleep(delay)
        await asyncio.to_thread(trim, 0)
        delay = _TRIM_INTERVAL
