"""What a daemon no longer needs of its memory goes back to the machine."""

from __future__ import annotations

import asyncio
import ctypes

_FIRST_TRIM_DELAY, _TRIM_INTERVAL = 1.0, 60.0  # seconds; the start is the first burst
_M_ARENA_MAX = -8  # of mallopt(3)
_MAX_ARENAS = 2


def limit_malloc_arenas() -> None:
    """glibc gives each thread an area of its own, and a daemon has dozens of threads that need one for a moment. Call it before they
    are there."""
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(_M_ARENA_MAX, _MAX_ARENAS)


async def trim_heap_periodically() -> None:
    """What a burst of work needed lies in pieces between what stays, and glibc keeps it all. For ever."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    pause = _FIRST_TRIM_DELAY
    while trim:
        await asyncio.sleep(pause)
        await asyncio.to_thread(trim, 0)
        pause = _TRIM_INTERVAL
