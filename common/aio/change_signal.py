"""Waits for a condition on state that changes occasionally."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class ChangeSignal:
    """Wakes waiters to recheck their condition. Call `notify` after every change."""

    def __init__(self) -> None:
        self._next_change = asyncio.Event()
        self._close_error: Exception | None = None

    def notify(self) -> None:
        self._next_change.set()
        self._next_change = asyncio.Event()

    def close(self, error: Exception) -> None:
        """Raise `error` in all current and future waiters."""
        self._close_error = error
        self._next_change.set()

    async def wait(self) -> None:
        """Wait for the next change."""
        change = self._next_change
        await change.wait()
        if self._close_error is not None and change is self._next_change:
            raise self._close_error

    async def wait_until(self, predicate: Callable[[], bool]) -> None:
        while not predicate():
            await self.wait()
