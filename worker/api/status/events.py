"""Serves GET /events: the engine's events, merged with the cluster events from the manager."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Any

import aiohttp
import msgspec
from aiohttp import web

from common.api import http
from common.api.filters import QueryFilters
from common.api.timestamps import parse_timestamp_ns
from common.auth import caller
from common.auth.value_redaction import mask_exec_action
from common.errors import NotFound
from worker.api.versions.negotiation import api_version_of_request
from worker.api.versions.serving import adapt_response_to_api_version
from worker.engine.containers import ContainerManager
from worker.host.events import EngineEvent, EventBus, split_into_batches
from worker.membership.manager_api import LocalManagerClient

_RECONNECT_DELAY = 0.05  # seconds before reconnecting to the manager
_MANAGER_POLL_INTERVAL = 1.0  # seconds between checks on a node without a manager
_JSON_LINES_TYPES, _JSON_SEQ_TYPE = ("application/jsonl", "application/x-ndjson"), "application/json-seq"
_OBJECT_TYPES = ("config", "container", "daemon", "network", "node", "plugin", "secret", "service", "volume")
_FILTERS = (*_OBJECT_TYPES, "event", "image", "label", "scope", "type")

_Batches = AsyncGenerator[list[EngineEvent], None]


class EventEndpoints:
    """Streams events. `listeners` is the number of connected clients."""

    def __init__(self, bus: EventBus, containers: ContainerManager) -> None:
        self._bus = bus
        self._containers = containers
        self.listeners = 0

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/events", self.events, allow_head=False)]

    async def events(self, request: web.Request) -> web.StreamResponse:
        """`GET /events`: Streams [events](monitoring.md#events). `update` events have these additional attributes, with the
        event type in parentheses:

        * `run`, `runstate`, `exitcode` (`service`): A job run started or finished.
        * `autoscale` (`service`): Why the autoscaler changed the task count, or cannot.
        * `rebalance` (`service`): A task is moving: `web.2 from worker1 to worker3`.
        * `approval.new`, `approval.old` (`service`): `awaited` if an update is, or was, waiting for approval.
        * `loss`, `loss.node`, `loss.taken` (`volume`): The cause of a data loss, the node with the missing data, and the time
          of the promoted replica. `loss=resolved` follows an acknowledgment or revert.
        * `state.new` (`registry`): The cluster's credentials are `failing`, or `ok` again.
        """
        filters = QueryFilters.parse(request.query.get("filters"), _FILTERS)
        since, until = (
            parse_timestamp_ns(text) if (text := request.query.get(name)) else None for name in ("since", "until")
        )
        past = until is not None and until <= time.time_ns()
        batches = self._past_events(since or 0, until or 0) if past else self._live_events(since, until)
        self.listeners += 1
        try:
            kind = _content_type(request)
            lines = self._encode_events(request, batches, filters, kind)
            return await http.stream_response(request, lines, kind, splits_lines=True)
        finally:
            self.listeners -= 1

    async def _encode_events(
        self, request: web.Request, batches: _Batches, filters: QueryFilters, kind: str
    ) -> AsyncGenerator[bytes, None]:
        """Yield the lines of a batch together, so that they are masked with one read of the private values."""
        prefix = b"\x1e" if kind == _JSON_SEQ_TYPE else b""
        is_viewer = caller.current_caller().role == caller.VIEW
        async with aclosing(batches):
            async for events in batches:
                if filters:
                    events = [event for event in events if event_matches(event, filters)]
                if api_version_of_request(request) < (1, 46):
                    events = [event for event in events if (event.type, event.action) != ("image", "create")]
                if is_viewer:
                    events = [*map(self._mask_removed_container, events)]

                documents = adapt_response_to_api_version("GET /events", request, [*map(_with_legacy_fields, events)])
                if documents:
                    yield b"".join(prefix + msgspec.json.encode(document) + b"\n" for document in documents)
                await asyncio.sleep(0)

    def _mask_removed_container(self, event: EngineEvent) -> EngineEvent:
        """Mask its command as a whole, because the values to search for may have been deleted with it."""
        if event.type == "container" and not self._has_container(event.actor.id):
            return msgspec.structs.replace(event, action=mask_exec_action(event.action))
        return event

    def _has_container(self, id: str) -> bool:
        try:
            self._containers.get(id)
        except NotFound:
            return False
        return True

    async def _past_events(self, since: int, until: int) -> _Batches:
        for batch in split_into_batches([event for event in self._bus.recent() if since <= event.time_nano <= until]):
            yield batch

    async def _live_events(self, since: int | None, until: int | None) -> _Batches:
        async with aclosing(self._bus.subscribe_batches(since_nano=since)) as batches:
            while events := await _wait_for_events(batches, until):
                yield events


async def _wait_for_events(batches: _Batches, until: int | None) -> list[EngineEvent]:
    """Return the next events up to `until`. Only the wait is timed, so a slow reader still gets all earlier events."""
    events: list[EngineEvent] = []
    with suppress(TimeoutError, StopAsyncIteration):
        async with asyncio.timeout(None if until is None else (until - time.time_ns()) / 1e9):
            events = await anext(batches)
    return [event for event in events if until is None or event.time_nano <= until]


def _content_type(request: web.Request) -> str:
    accepted = [part.partition(";")[0].strip().lower() for part in request.headers.get("Accept", "").split(",")]
    return next((kind for kind in accepted if kind in (*_JSON_LINES_TYPES, _JSON_SEQ_TYPE)), "application/json")


def _with_legacy_fields(event: EngineEvent) -> dict[str, Any]:
    """Return the event as JSON, including the legacy fields that older clients read."""
    fields: dict[str, Any] = msgspec.to_builtins(event)
    if event.type in ("container", "image"):
        fields |= {"status": event.action, "id": event.actor.id}
    if event.type == "container":
        fields["from"] = event.actor.attributes.get("image", "")
    return fields


def event_matches(event: EngineEvent, filters: QueryFilters) -> bool:
    """Return whether the event matches all filters. An object filter matches only events of that object."""
    return (
        filters.matches_exact("type", event.type)
        and filters.matches_exact("scope", event.scope)
        and (filters.matches_exact("event", event.action) or filters.matches_exact("event", event.action.split(":")[0]))
        and filters.matches_labels(event.actor.attributes)
        and all(_matches_object(event, kind, filters) for kind in _OBJECT_TYPES)
        and _matches_image(event, filters)
    )


def _matches_object(event: EngineEvent, kind: str, filters: QueryFilters) -> bool:
    if kind not in filters:
        return True
    name = event.actor.attributes.get("name", "")
    names = filters.values(kind)
    return event.type == kind and (name in names or any(event.actor.id.startswith(text) for text in names if text))


def _matches_image(event: EngineEvent, filters: QueryFilters) -> bool:
    attributes = event.actor.attributes
    names = (event.actor.id, attributes.get("name"), attributes.get("image"))
    return "image" not in filters or any(text in names for text in filters.values("image"))


async def relay_cluster_events(bus: EventBus, manager: LocalManagerClient) -> None:
    """Republish the cluster's events (services, nodes, secrets, …) on the engine's bus until canceled."""
    while True:
        has_manager = manager.has_local_manager
        with suppress(aiohttp.ClientError, OSError, msgspec.DecodeError):  # the last for an error response
            async for line in manager.stream_lines("/shoal/v1/events"):
                event = msgspec.json.decode(line, type=EngineEvent)
                bus.publish(event.type, event.action, event.actor.id, event.actor.attributes, scope="swarm")
        await asyncio.sleep(_RECONNECT_DELAY if has_manager else _MANAGER_POLL_INTERVAL)
