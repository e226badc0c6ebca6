"""Waiting for a condition over something that changes now and then."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class ChangeSignal:
    """Whoever changes it says `moved`."""

    def __init__(self) -> None:
        self._next_change = asyncio.Event()

    def notify(self) -> None:
        self._next_change.set()
        self._next_change = asyncio.Event()

    async def wait_until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            await self._next_change.wait()
