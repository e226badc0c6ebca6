"""Distributes engine events from the worker's components to GET /events, and keeps recent ones to support `since`."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

import msgspec

HISTORY_SIZE = 1024  # events kept for `since`, as in Docker
MAX_BACKLOG = 4096  # events by which a subscriber may lag before it is dropped
MAX_BATCH_SIZE = 128  # events that are processed without yielding to the event loop


class Actor(msgspec.Struct, frozen=True):
    id: str = msgspec.field(name="ID")
    attributes: dict[str, str] = msgspec.field(default_factory=dict, name="Attributes")


class EngineEvent(msgspec.Struct, frozen=True):
    """Describes one event in Docker's format. `time_nano` is Unix time in nanoseconds."""

    type: str = msgspec.field(name="Type")  # container, image, volume, network, daemon, service, node, secret, config
    action: str = msgspec.field(name="Action")
    actor: Actor = msgspec.field(name="Actor")
    time: int
    time_nano: int = msgspec.field(name="timeNano")
    scope: str = "local"


class EventBus:
    """Fans events out to any number of subscribers. Publishing never blocks."""

    def __init__(self) -> None:
        self._recent: deque[EngineEvent] = deque(maxlen=HISTORY_SIZE)
        self._subscribers: set[asyncio.Queue[EngineEvent]] = set()

    def publish(
        self,
        type: str,
        action: str,
        id: str,
        attributes: Mapping[str, str] | None = None,
        *,
        scope: str = "local",
    ) -> None:
        now = time.time_ns()
        event = EngineEvent(type, action, Actor(id, dict(attributes or {})), now // 1_000_000_000, now, scope)
        self._recent.append(event)
        for queue in tuple(self._subscribers):
            if queue.full():
                self._subscribers.discard(queue)  # its stream ends once the queue is empty
            else:
                queue.put_nowait(event)

    def recent(self) -> tuple[EngineEvent, ...]:
        return tuple(self._recent)

    async def subscribe(self, *, since_nano: int | None = None) -> AsyncGenerator[EngineEvent, None]:
        """Yield events from `since_nano` (or from now, if None), until the caller stops or falls too far behind."""
        async with aclosing(self.subscribe_batches(since_nano=since_nano)) as batches:
            async for batch in batches:
                for event in batch:
                    yield event

    async def subscribe_batches(self, *, since_nano: int | None = None) -> AsyncGenerator[list[EngineEvent], None]:
        """Like `subscribe`, but yield the events that are waiting together, up to MAX_BATCH_SIZE."""
        queue: asyncio.Queue[EngineEvent] = asyncio.Queue(MAX_BACKLOG)
        past = [e for e in self._recent if e.time_nano >= since_nano] if since_nano is not None else []
        self._subscribers.add(queue)
        try:
            for batch in split_into_batches(past):
                yield batch
            while queue in self._subscribers or not queue.empty():
                waiting = [await queue.get()]
                while len(waiting) < MAX_BATCH_SIZE and not queue.empty():
                    waiting.append(queue.get_nowait())
                yield waiting
        finally:
            self._subscribers.discard(queue)


def split_into_batches(events: list[EngineEvent]) -> list[list[EngineEvent]]:
    return [events[start : start + MAX_BATCH_SIZE] for start in range(0, len(events), MAX_BATCH_SIZE)]
