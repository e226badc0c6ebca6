"""Provides a minimal epoll event loop, because asyncio needs ten times as much memory."""

from __future__ import annotations

import heapq
import select
import time
from collections.abc import Callable

READABLE, WRITABLE = select.EPOLLIN, select.EPOLLOUT


class Timer:
    """Represents a callback scheduled with `EventLoop.call_later`."""

    __slots__ = ("call", "when")

    def __init__(self, when: float, call: Callable[[], None] | None) -> None:
        self.when, self.call = when, call

    def __lt__(self, other: Timer) -> bool:
        return self.when < other.when

    def cancel(self) -> None:
        self.call = None


class EventLoop:
    """Runs callbacks for ready file descriptors and expired timers until `stop` is called."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._timers: list[Timer] = []
        self._stopped = False

    def watch(self, fd: int, callback: Callable[[], None], events: int = READABLE) -> None:
        """Set the callback and events for a descriptor, replacing any earlier registration."""
        if fd in self._callbacks:
            self._epoll.modify(fd, events)
        else:
            self._epoll.register(fd, events)
        self._callbacks[fd] = callback

    def unwatch(self, fd: int) -> None:
        """Unregister a descriptor. Call this before closing it. Idempotent."""
        if self._callbacks.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        timer = Timer(time.monotonic() + seconds, callback)
        heapq.heappush(self._timers, timer)
        return timer

    def stop(self) -> None:
        self._stopped = True

    def run(self) -> None:
        while not self._stopped:
            for fd, _ in self._epoll.poll(self._poll_timeout()):
                if (callback := self._callbacks.get(fd)) is not None:
                    callback()
            while self._timers and (self._timers[0].call is None or self._timers[0].when <= time.monotonic()):
                if (due := heapq.heappop(self._timers).call) is not None:
                    due()

    def _poll_timeout(self) -> float:
        """Return the seconds until the next timer, or -1 to wait indefinitely."""
        while self._timers and self._timers[0].call is None:
            heapq.heappop(self._timers)
        return max(0.0, self._timers[0].when - time.monotonic()) if self._timers else -1
