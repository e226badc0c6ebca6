"""Streams the cluster state as JSON lines, so that dashboards and `shoal up` do not have to poll.

The first line is a full snapshot, and each later line holds the changes of one commit. The work per commit does not grow with the
cluster.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator, Mapping
from functools import cache
from itertools import islice
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.auth import caller
from common.model import Node, Service, Stack, Task, VolumePlacement
from common.model.kinds import kind_noun
from manager.api.base import Endpoints
from manager.api.status.summaries import (
    ObjectSummary,
    ServiceSummary,
    summarize_node,
    summarize_service,
    summarize_stack,
    summarize_task,
)
from manager.api.task_messages import start_wait_reason, task_status_message
from manager.scheduling.allocator.nodes import node_network_errors
from manager.state.lookup import stack_name_of
from manager.state.scoped_view import StackScopedView, event_for_caller, event_for_stacks
from manager.state.services.health import HEALTHY
from manager.state.volumes.volume_losses import list_set_aside_volumes
from manager.state.volumes.volumes import task_mounts_volume
from manager.store.base import CommitEvent, ObjectChange, StoredObject, StoreView

PATH = "/shoal/v1/cluster/watch"
KEEPALIVE_INTERVAL = 15.0  # seconds
_BATCH_SIZE = 500  # tasks encoded before yielding to the event loop

_encode = msgspec.json.Encoder().encode


class ClusterWatchApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.watch)]

    async def watch(self, request: web.Request) -> web.StreamResponse:
        """`GET /shoal/v1/cluster/watch`: Streams summaries of all nodes, services, tasks and stacks, and then each change.
        `?stack=NAME` omits the services and tasks of other stacks. With `?kinds=1`, a line also lists the `kinds` of objects
        that changed, other than nodes and tasks.
        """
        updates = self._stream_updates(request.query.get("stack", ""), http.query_bool(request, "kinds"))
        return await http.stream_response(request, updates, "application/x-ndjson")

    def _view(self, stack: str) -> StoreView:
        return StackScopedView(self._context.view, (stack,)) if stack else self._context.view

    def _scope_event(self, stack: str, event: CommitEvent) -> CommitEvent:
        view = self._context.store.view()
        event = event_for_caller(view, caller.current_caller(), event)
        return event_for_stacks(view, (stack,), event) if stack else event

    async def _stream_updates(self, stack: str, names_kinds: bool) -> AsyncGenerator[bytes, None]:
        """Yield the lines of the stream. If `stack` is set, the services and tasks of other stacks are omitted.

        With `names_kinds`, a line also names the kinds of objects that a commit changed, so that a client can fetch them again.
        """
        events, view = self._context.store.watch(), self._view(stack)
        errors, services = (
            node_network_errors(view),
            {service.id: summarize_service(view, service) for service in view.all(Service)},
        )
        tasks = iter(
            [task for id in services for task in view.find(Task, "service", id)] if stack else [*view.all(Task)]
        )
        async for chunk in _stream_snapshot(view, errors, services.values(), tasks):
            yield chunk
        deadline = _loop_time() + KEEPALIVE_INTERVAL
        while True:
            try:
                async with asyncio.timeout_at(deadline):
                    event = await anext(events)
            except TimeoutError:
                view, deadline = self._view(stack), _loop_time() + KEEPALIVE_INTERVAL
                previous, errors = errors, node_network_errors(view)
                nodes = [
                    summarize_node(node, errors[node.id])
                    for node in view.all(Node)
                    if errors[node.id] != previous.get(node.id)
                ]
                expiring = [id for id, service in services.items() if _changes_with_time(service)]
                updates = {"nodes": nodes, "services": _refresh_service_summaries(view, expiring, services)}
                yield (
                    _encode_line("change", revision=view.revision, **updates)
                    if any(updates.values())
                    else _encode_line("still")
                )
            else:
                event = self._scope_event(stack, event)
                changed = summarize_store_commit(self._view(stack), event, errors, services)
                if names_kinds and (kinds := _list_changed_kinds(event)):
                    changed["kinds"] = kinds
                if changed:
                    yield _encode_line("change", revision=event.revision, **changed)


def _list_changed_kinds(event: CommitEvent) -> list[str]:
    """Nodes and tasks are omitted: they change constantly, and their summaries show what matters."""
    return sorted({kind_noun(type(change.object)) for change in event.changes} - {"node", "task"})


def _changes_with_time(service: ServiceSummary) -> bool:
    return service.health.state != HEALTHY or service.restarts is not None or service.memory_kills is not None


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


def _refresh_service_summaries(
    view: StoreView, ids: Iterable[str], last_sent: dict[str, ServiceSummary]
) -> list[ServiceSummary]:
    """Return the summaries of these services that differ from `last_sent`, and update `last_sent`."""
    current = {id: summarize_service(view, service) for id in ids if (service := view.get(Service, id))}
    changed = {id: service for id, service in current.items() if service != last_sent.get(id)}
    last_sent.update(changed)
    return [*changed.values()]


async def _stream_snapshot(
    view: StoreView, errors: dict[str, str], services: Iterable[ServiceSummary], tasks: Iterator[Task]
) -> AsyncIterator[bytes]:
    """Yield the snapshot line in chunks, letting other requests run in between. Concurrent changes follow in later lines."""
    nodes = [summarize_node(node, errors[node.id]) for node in view.all(Node)]
    names = {*view.sizes(Service, "stack"), *(stack.spec.name for stack in view.all(Stack))}
    stacks = [summarize_stack(view, name) for name in sorted(names)]
    head = _encode(
        {"type": "all", "revision": view.revision, "nodes": nodes, "services": [*services], "stacks": stacks}
    )
    yield head[:-1] + b',"tasks":['
    separator = b""
    while batch := list(islice(tasks, _BATCH_SIZE)):
        wait_reason = cache(start_wait_reason)
        yield (
            separator
            + _encode([summarize_task(task, task_status_message(view, task, wait_reason)) for task in batch])[1:-1]
        )
        separator = b","
        await asyncio.sleep(0)
    yield b"]}\n"


def summarize_store_commit(
    view: StoreView, event: CommitEvent, errors: Mapping[str, str], services: dict[str, ServiceSummary]
) -> dict[str, Any]:
    """Return the summaries that a commit changed or removed, or an empty dict.

    `errors` maps node IDs to their error messages, and `services` holds the summaries that were sent last.
    """
    updated: defaultdict[str, list[ObjectSummary]] = defaultdict(list)
    removed: defaultdict[str, list[str]] = defaultdict(list)
    wait_reason, affected = cache(start_wait_reason), set[str]()

    def summarize(object: StoredObject | None) -> ObjectSummary | None:
        match object:
            case Node():
                return summarize_node(object, errors.get(object.id, ""))
            case Task():
                return summarize_task(object, task_status_message(view, object, wait_reason))
        return None

    for change in event.changes:
        kind, after = f"{kind_noun(type(change.object))}s", summarize(change.after)
        if after is not None and after != summarize(change.before):
            updated[kind].append(after)
            if isinstance(change.object, Node):
                affected |= {task.service_id for task in view.find(Task, "node", change.object.id)}
        elif change.after is None and isinstance(change.object, Node | Service | Task):
            removed[kind].append(change.object.id)
            services.pop(change.object.id, None)
        match change.object:
            case Service(id=id) | Task(service_id=id):
                affected.add(id)
        if tasks := _tasks_with_changed_loss(view, change):
            updated["tasks"] += filter(None, map(summarize, tasks))
    if summaries := _refresh_service_summaries(view, affected, services):
        updated["services"] = [*summaries]
    for name in sorted(_affected_stacks(event)):
        if (stack := summarize_stack(view, name)) is None:
            removed["stacks"].append(name)
        else:
            updated["stacks"].append(stack)
    return {**updated, "gone": removed} if removed else updated


def _tasks_with_changed_loss(view: StoreView, change: ObjectChange) -> list[Task]:
    """Return the tasks whose message changes because a loss of their volume was recorded, resolved or located."""
    before, after = change.before, change.after
    if not isinstance(before, VolumePlacement) or not isinstance(after, VolumePlacement):
        return []
    is_located = after.losses and list_set_aside_volumes(before) != list_set_aside_volumes(after)
    tasks = view.find(Task, "node", after.primary) if before.losses != after.losses or is_located else ()
    return [task for task in tasks if task_mounts_volume(view, task, after.spec.name)]


def _affected_stacks(event: CommitEvent) -> set[str]:
    """Return the names of stacks that a commit deployed or removed, or that gained or lost a service."""
    names = set()
    for change in event.changes:
        before, after = (_owning_stack(object) for object in (change.before, change.after))
        if before != after or isinstance(change.object, Stack):
            names |= {before, after}
    return names - {""}


def _owning_stack(object: StoredObject | None) -> str:
    match object:
        case Service():
            return stack_name_of(object)
        case Stack():
            return object.spec.name
    return ""


def _encode_line(type: str, **parts: Any) -> bytes:
    return _encode({"type": type, **parts}) + b"\n"
