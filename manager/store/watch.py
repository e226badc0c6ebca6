"""Streams store events. Each watcher receives every commit after its creation exactly once, in order."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection
from weakref import WeakSet

from common.errors import Unavailable
from manager.store.base import CommitEvent

MAX_BACKLOG = 100_000  # events; a watcher that lags further is disconnected


class StoreWatch:
    """Queues the events of one watcher. It is unsubscribed when the last reference to it is dropped."""

    def __init__(self, kinds: Collection[type] | None = None, backlog: int = MAX_BACKLOG) -> None:
        self._kinds = kinds
        self._events: deque[CommitEvent] = deque()
        self._backlog = backlog
        self._overflowed = False
        self._wake = asyncio.Event()

    def push(self, event: CommitEvent) -> None:
        if self._kinds is not None and event.kinds.isdisjoint(self._kinds):
            return

        self._overflowed = self._overflowed or len(self._events) >= self._backlog
        if self._overflowed:
            self._events.clear()
        else:
            self._events.append(event)
        self._wake.set()

    def __aiter__(self) -> StoreWatch:
        return self

    async def __anext__(self) -> CommitEvent:
        """Return the next event. Raises Unavailable if the watcher fell too far behind and must reread the state."""
        while not self._events:
            if self._overflowed:
                raise Unavailable(f"watch closed: the watcher fell more than {self._backlog} changes behind")
            self._wake.clear()
            await self._wake.wait()
        return self._events.popleft()


class StoreWatchers:
    """Fans events out to all live watchers without blocking."""

    def __init__(self) -> None:
        self._watches: WeakSet[StoreWatch] = WeakSet()

    def watch(self, kinds: Collection[type] | None = None) -> StoreWatch:
        watch = StoreWatch(kinds)
        self._watches.add(watch)
        return watch

    def publish(self, event: CommitEvent) -> None:
        for watch in tuple(self._watches):
            watch.push(event)
