"""Provides an edge-triggered notification that wakes all current waiters, so that they can recheck a condition."""

from __future__ import annotations

import asyncio


class Pulse:
    def __init__(self) -> None:
        self._waiters: list[asyncio.Future[None]] = []
        self._close_error: Exception | None = None

    async def wait(self) -> None:
        """Wait for the next `notify_all`. Raises the error passed to `close`."""
        if self._close_error is not None:
            raise self._close_error
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append(future)
        await future

    def notify_all(self) -> None:
        waiters, self._waiters = self._waiters, []
        for future in waiters:
            if not future.done():
                future.set_result(None)

    def close(self, error: Exception) -> None:
        self._close_error = error
        waiters, self._waiters = self._waiters, []
        for future in waiters:
            if not future.done():
                future.set_exception(error)
