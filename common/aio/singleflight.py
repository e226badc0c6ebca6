"""Coalesces concurrent requests for the same work: one run serves every caller that arrived before it started."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable


class Singleflight:
    """Runs `work` serially, at most once per caller. Callers that arrive together cause at most two runs."""

    def __init__(self, work: Callable[[], Awaitable[None]]) -> None:
        self._work = work
        self._lock = asyncio.Lock()
        self._last_started = self._last_finished = 0

    async def wait_for_fresh_run(self) -> None:
        """Return once a run that started after this call has finished."""
        required_run = self._last_started + 1
        async with self._lock:
            if self._last_finished < required_run:
                self._last_started += 1
                run = self._last_started
                await self._work()
                self._last_finished = run
