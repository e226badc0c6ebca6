"""Waiting for something that happens to a container again and again: each waiter gets the next occurrence."""

from __future__ import annotations

import asyncio
from typing import Generic, TypeVar

from common.errors import ShoalError
from worker.runtime.base import Runtime, StdioStreams

T = TypeVar("T")


class RecurringEvent(Generic[T]):
    """`future()` before the thing can happen, then await it, or cancel it to leave; `fire()` resolves all futures given out so far."""

    def __init__(self) -> None:
        self._waiters: list[asyncio.Future[T]] = []

    def next_occurrence(self) -> asyncio.Future[T]:
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._waiters.append(future)
        future.add_done_callback(self._remove_waiter)
        return future

    def fire(self, value: T) -> None:
        for future in self._take_waiters():
            future.set_result(value)

    def fail(self, error: ShoalError) -> None:
        """It will not happen: all who wait get this error."""
        for future in self._take_waiters():
            future.set_exception(error)

    def _take_waiters(self) -> list[asyncio.Future[T]]:
        """Those who still wait; for the next occurrence nobody does yet."""
        waiting, self._waiters = self._waiters, []
        return [future for future in waiting if not future.done()]

    def _remove_waiter(self, future: asyncio.Future[T]) -> None:
        if future in self._waiters:
            self._waiters.remove(future)


class AttachWaiters(RecurringEvent[StdioStreams]):
    """Clients that want to be attached before the process's first byte (`docker run` attaches first and starts then)."""

    async def attach_all(self, runtime: Runtime, id: str) -> None:
        """Attach all who wait to the container that was just created and not started yet."""
        for future in self._take_waiters():
            if future.done():
                continue
            streams = await runtime.attach(id)
            if future.done():
                streams.close()
            else:
                future.set_result(streams)
