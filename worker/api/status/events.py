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
from common.auth.command_redaction import CommandRedactor, mask_exec_action, may_show_command
from common.auth.redaction import redact_labels
from common.compose.names import STACK_LABEL
from common.errors import NotFound
from worker.api.access.private_values import VALUE_READER
from worker.api.versions.negotiation import api_version_of_request
from worker.api.versions.serving import adapt_response_to_api_version
from worker.engine.container.container import TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.host.events import EngineEvent, EventBus
from worker.membership.manager_api import LocalManagerClient

_RECONNECT_DELAY = 0.05  # seconds before reconnecting to the manager
_MANAGER_POLL_INTERVAL = 1.0  # seconds between checks on a node without a manager
_JSON_LINES_TYPES, _JSON_SEQ_TYPE = ("application/jsonl", "application/x-ndjson"), "application/json-seq"
_OBJECT_TYPES = ("config", "container", "daemon", "network", "node", "plugin", "secret", "service", "volume")
_FILTERS = (*_OBJECT_TYPES, "event", "image", "label", "scope", "type")


class EventEndpoints:
    """Streams events. `listeners` is the number of connected clients."""

    def __init__(self, bus: EventBus, containers: ContainerManager) -> None:
        self._bus = bus
        self._containers = containers
        self.listeners = 0

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/events", self.events, allow_head=False)]

    async def events(self, request: web.Request) -> web.StreamResponse:
        filters = QueryFilters.parse(request.query.get("filters"), _FILTERS)
        since, until = (
            parse_timestamp_ns(text) if (text := request.query.get(name)) else None for name in ("since", "until")
        )
        past = until is not None and until <= time.time_ns()
        lines = self._past_events(filters, since or 0, until or 0) if past else self._live_events(filters, since, until)
        if caller.current_caller().role == caller.VIEW:
            lines = self._mask_removed_containers(lines)
        self.listeners += 1
        try:
            kind = _content_type(request)
            return await http.stream_response(request, _encode_events(request, lines, kind), kind)
        finally:
            self.listeners -= 1

    async def _mask_removed_containers(
        self, events: AsyncGenerator[EngineEvent, None]
    ) -> AsyncGenerator[EngineEvent, None]:
        """Mask their commands as a whole, because the values to search for may have been deleted with them."""
        async with aclosing(events):
            async for event in events:
                if event.type == "container" and not self._has_container(event.actor.id):
                    yield msgspec.structs.replace(event, action=mask_exec_action(event.action))
                else:
                    yield event

    def _has_container(self, id: str) -> bool:
        try:
            self._containers.get(id)
        except NotFound:
            return False
        return True

    async def _past_events(self, filters: QueryFilters, since: int, until: int) -> AsyncGenerator[EngineEvent, None]:
        for event in self._bus.recent():
            if since <= event.time_nano <= until and event_matches(event, filters):
                yield event

    async def _live_events(
        self, filters: QueryFilters, since: int | None, until: int | None
    ) -> AsyncGenerator[EngineEvent, None]:
        timeout = None if until is None else (until - time.time_ns()) / 1e9
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout), aclosing(self._bus.subscribe(since_nano=since)) as events:
                async for event in events:
                    if event_matches(event, filters):
                        yield event


def _content_type(request: web.Request) -> str:
    accepted = [part.partition(";")[0].strip().lower() for part in request.headers.get("Accept", "").split(",")]
    return next((kind for kind in accepted if kind in (*_JSON_LINES_TYPES, _JSON_SEQ_TYPE)), "application/json")


async def _encode_events(
    request: web.Request, events: AsyncGenerator[EngineEvent, None], kind: str
) -> AsyncGenerator[bytes, None]:
    prefix = b"\x1e" if kind == _JSON_SEQ_TYPE else b""
    async with aclosing(events):
        async for event in events:
            if api_version_of_request(request) < (1, 46) and (event.type, event.action) == ("image", "create"):
                continue
            fields = _with_legacy_fields(event)
            if caller.current_caller().role == caller.VIEW:  # the attributes include the object's labels
                fields["Actor"]["Attributes"] = redact_labels(event.actor.attributes)
                if may_show_command(msgspec.json.encode(fields)):
                    fields = await _redact_commands(request, event, fields)
            yield prefix + msgspec.json.encode(adapt_response_to_api_version("GET /events", request, fields)) + b"\n"


async def _redact_commands(request: web.Request, event: EngineEvent, fields: dict[str, Any]) -> Any:
    """Each health check causes events, so read only the values of a task's own stack."""
    attributes = event.actor.attributes
    stack = attributes.get(STACK_LABEL, "") if TASK_LABEL in attributes else ""
    values = await request[VALUE_READER](stack)
    return await asyncio.to_thread(lambda: CommandRedactor(values).redact(fields))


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
