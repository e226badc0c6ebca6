"""Shares a limited number of connections among the visitors of the dashboard's domain."""

from __future__ import annotations

import asyncio
import resource
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from common.api.anonymous_budget import source_of_address
from common.limits import current_limits
from worker.host.host import memory_bytes

_MAX_CONNECTIONS = 1024
_FILES_PER_CONNECTION = 16  # a connection needs up to five; the rest is left for the daemon's other work
_MEMORY_PER_CONNECTION = 4 << 20  # bytes; an anonymous one can take a fifth of this


def max_visitor_connections() -> int:
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    affordable = min(files // _FILES_PER_CONNECTION, memory_bytes() // _MEMORY_PER_CONNECTION)
    return min(_MAX_CONNECTIONS, current_limits().connections, affordable)


class VisitorConnections:
    """Holds up to `limit` connections. When it is full, the visitor with the most connections loses one to any other.

    There is no fixed limit per visitor, because a whole office or a front proxy may have one address. An IPv6 /64 is one visitor.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._count = 0
        self._by_visitor: dict[str, list[asyncio.Timeout]] = {}  # oldest first

    @asynccontextmanager
    async def hold(self, address: str) -> AsyncIterator[None]:
        """Count a connection during the block. Raises ConnectionError if there is no room, or to interrupt the block."""
        visitor = source_of_address(address)
        if self._count >= self._limit:
            self._make_room_for(visitor)

        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._by_visitor.setdefault(visitor, []).append(scope)
                self._count += 1
                yield
        except TimeoutError:
            if not scope.expired():
                raise
            raise ConnectionAbortedError("the connection was closed by this node") from None
        finally:
            self._forget(visitor, scope)

    def close_all(self, delay: float = 0.0) -> None:
        for visitor in [*self._by_visitor]:
            while visitor in self._by_visitor:
                self._close_newest(visitor, delay)

    def _make_room_for(self, visitor: str) -> None:
        largest = max(self._by_visitor, key=self._count_of, default=visitor)
        if self._count_of(largest) <= self._count_of(visitor) + 1:
            raise ConnectionRefusedError("too many open connections")
        self._close_newest(largest)

    def _count_of(self, visitor: str) -> int:
        return len(self._by_visitor.get(visitor, ()))

    def _close_newest(self, visitor: str, delay: float = 0.0) -> None:
        scope = self._by_visitor[visitor][-1]
        self._forget(visitor, scope)
        scope.reschedule(asyncio.get_running_loop().time() + delay)

    def _forget(self, visitor: str, scope: asyncio.Timeout) -> None:
        scopes = self._by_visitor.get(visitor, [])
        if scope not in scopes:
            return
        scopes.remove(scope)
        self._count -= 1
        if not scopes:
            del self._by_visitor[visitor]
