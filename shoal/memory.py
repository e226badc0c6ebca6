"""What a daemon no longer needs of its memory goes back to the machine."""

from __future__ import annotations

import asyncio
import ctypes

_FIRST, _PERIOD = 1.0, 60.0  # seconds; the start is the first burst
_ARENA_MAX = -8  # of mallopt(3)
_ARENAS = 2


def keep_together() -> None:
    """glibc gives each thread an area of its own, and a daemon has dozens of threads that need one for a moment. Call it before they
    are there."""
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(_ARENA_MAX, _ARENAS)


async def give_back() -> None:
    """What a burst of work needed lies in pieces between what stays, and glibc keeps it all. For ever."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    pause = _FIRST
    while trim:
        await asyncio.sleep(pause)
        await asyncio.to_thread(trim, 0)
        pause = _PERIOD
