"""Distributes engine events from the worker's components to GET /events, and keeps recent ones to support `since`."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Mapping

import msgspec

HISTORY_SIZE = 1024  # events kept for `since`, as in Docker
MAX_BACKLOG = 4096  # events by which a subscriber may lag before it is dropped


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
        self._subscribers: set[asyncio.Queue[EngineEvent | None]] = set()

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
                self._subscribers.discard(queue)
                queue.get_nowait()
                queue.put_nowait(None)
            else:
                queue.put_nowait(event)

    def recent(self) -> tuple[EngineEvent, ...]:
        return tuple(self._recent)

    async def subscribe(self, *, since_nano: int | None = None) -> AsyncGenerator[EngineEvent, None]:
        """Yield events from `since_nano` (or from now, if None), until the caller stops or falls too far behind."""
        queue: asyncio.Queue[EngineEvent | None] = asyncio.Queue(MAX_BACKLOG)
        past = [e for e in self._recent if e.time_nano >= since_nano] if since_nano is not None else []
        self._subscribers.add(queue)
        try:
            for event in past:
                yield event
            while (new := await queue.get()) is not None:
                yield new
        finally:
            self._subscribers.discard(queue)
