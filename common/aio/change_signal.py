"""Waits for a condition on state that changes occasionally."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class ChangeSignal:
    """Wakes waiters to recheck their condition. Call `notify` after every change."""

    def __init__(self) -> None:
        self._next_change = asyncio.Event()

    def notify(self) -> None:
        self._next_change.set()
        self._next_change = asyncio.Event()

    async def wait_until(self, predicate: Callable[[], bool]) -> None:
        while not predicate():
            await self._next_change.wait()
