"""Read-only task endpoints."""

from __future__ import annotations

from collections.abc import Iterable

from aiohttp import web

from common.api import http
from common.api.filters import QueryFilters
from common.errors import InvalidArgument
from common.model import Node, Service, Task, TaskState
from manager.api import serializers
from manager.api.base import Endpoints
from manager.state.lookup import find_object, require_object
from manager.state.tasks.slots import is_on_lost_node
from manager.store.base import StoreView, T

FILTERS = ("desired-state", "id", "label", "name", "node", "service", "runtime", "_up-to-date")
_DESIRED_STATE_FILTERS = {"running", "shutdown", "accepted", "pending", "ready", "complete", "remove"}


class TasksApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get("/tasks", self.list), web.get("/tasks/{id}", self.inspect)]

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), FILTERS)
        for state in filters.values("desired-state"):
            if state not in _DESIRED_STATE_FILTERS:
                raise InvalidArgument(
                    f"invalid task state filter {state!r}: use {', '.join(sorted(_DESIRED_STATE_FILTERS))}"
                )
        view = self._context.view
        services = _resolve_ids(view, Service, filters.values("service"))
        local_id = self._context.node_id
        nodes = _resolve_ids(view, Node, (local_id if name == "self" else name for name in filters.values("node")))
        tasks = (task for task in _candidate_tasks(view, services, nodes) if not _is_removed(view, task))
        return http.json_response(
            [serializers.task_json(view, task) for task in tasks if _matches_filters(view, task, filters, nodes)]
        )

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        return http.json_response(serializers.task_json(view, require_object(view, Task, request.match_info["id"])))


def _resolve_ids(view: StoreView, kind: type[T], names: Iterable[str]) -> set[str] | None:
    """Resolve names to IDs, or return None if there are no names. An unknown name is kept as a literal ID."""
    ids = set()
    for name in names:
        obj = find_object(view, kind, name)
        ids.add(obj.id if obj is not None else name)
    return ids or None


def _candidate_tasks(view: StoreView, services: set[str] | None, nodes: set[str] | None) -> list[Task]:
    if services is not None:
        return [task for id in sorted(services) for task in view.find(Task, "service", id)]
    if nodes is not None:
        return [task for id in sorted(nodes) for task in view.find(Task, "node", id)]
    return list(view.all(Task))


def _is_removed(view: StoreView, task: Task) -> bool:
    """Return whether the task is stored only to hold back a later one. Clients that remove a stack wait until it lists no tasks."""
    return task.is_exclusive and task.desired_state is TaskState.REMOVE and is_on_lost_node(view, task)


def _matches_filters(view: StoreView, task: Task, filters: QueryFilters, nodes: set[str] | None) -> bool:
    return (
        (nodes is None or task.node_id in nodes)
        and (not filters.values("desired-state") or _desired_state_name(task) in filters.values("desired-state"))
        and filters.matches_prefix("id", task.id)
        and filters.matches_prefix("name", task.name)
        and filters.matches_exact("runtime", "container")
        and (not filters.values("label") or filters.matches_labels(_task_labels(view, task)))
        and _matches_up_to_date(view, task, filters.bool_value("_up-to-date"))
    )


def _matches_up_to_date(view: StoreView, task: Task, expected: bool | None) -> bool:
    service = view.get(Service, task.service_id)
    return expected is None or (service is not None and task.spec_version == service.spec_version) is expected


def _desired_state_name(task: Task) -> str:
    """Return the desired state for filtering. A job's task that should run to completion counts as running."""
    return "running" if task.desired_state == TaskState.COMPLETE else task.desired_state.value


def _task_labels(view: StoreView, task: Task) -> dict[str, str]:
    """Return the service's labels. For a deleted service, use the container's, so clients still find a stack's last tasks."""
    service = view.get(Service, task.service_id)
    container = task.spec.container_spec if task.spec else None
    return service.spec.labels if service else container.labels if container else {}
