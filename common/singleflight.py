"""Work that many wait for at once: one round of it answers all that asked before it began."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable


class Singleflight:
    """`work` is one round. Rounds follow one another; there are at most as many as callers, and two for any that call at once."""

    def __init__(self, work: Callable[[], Awaitable[None]]) -> None:
        self._work = work
        self._lock = asyncio.Lock()
        self._last_started = self._last_finished = 0

    async def join(self) -> None:
        """Return once a round that began after this call has ended."""
        number = self._last_started + 1
        async with self._lock:
            if self._last_finished < number:
                self._last_started += 1
                begun = self._last_started
                await self._work()
                self._last_finished = begun
