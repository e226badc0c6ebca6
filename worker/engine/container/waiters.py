"""Lets callers wait for the next occurrence of a recurring container event."""

from __future__ import annotations

import asyncio
from typing import Generic, TypeVar

from common.errors import ShoalError
from worker.runtime.base import StdioStreams
from worker.runtime.conmon import ConmonRuntime

T = TypeVar("T")


class RecurringEvent(Generic[T]):
    """Notifies waiters of a recurring event. Call `next_occurrence()` before the event can fire; await or cancel its future."""

    def __init__(self) -> None:
        self._waiters: list[asyncio.Future[T]] = []

    @property
    def has_waiters(self) -> bool:
        return bool(self._waiters)

    def next_occurrence(self) -> asyncio.Future[T]:
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._waiters.append(future)
        future.add_done_callback(self._remove_waiter)
        return future

    def fire(self, value: T) -> None:
        for future in self._take_waiters():
            future.set_result(value)

    def fail(self, error: ShoalError) -> None:
        for future in self._take_waiters():
            future.set_exception(error)

    def _take_waiters(self) -> list[asyncio.Future[T]]:
        waiting, self._waiters = self._waiters, []
        return [future for future in waiting if not future.done()]

    def _remove_waiter(self, future: asyncio.Future[T]) -> None:
        if future in self._waiters:
            self._waiters.remove(future)


class AttachWaiters(RecurringEvent[StdioStreams]):
    """Holds the clients that must be attached before the process writes any output. `docker run` attaches before it starts."""

    async def attach_all(self, runtime: ConmonRuntime, id: str) -> None:
        """Attach all waiting clients to a container that is created but not yet started."""
        for future in self._take_waiters():
            if future.done():
                continue
            streams = await runtime.attach(id)
            if future.done():
                streams.close()
            else:
                future.set_result(streams)
