"""Reads the latest usage history from all managers every minute, and stores the overloads that start or end."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

from msgspec.structs import replace

from common.errors import VersionConflict
from common.model import Node, Service, Task, TaskState
from common.model.overload import CPU, MEMORY, MEMORY_LIMIT, PROXY, Overload
from common.protocol.wire import USAGE_INTERVAL
from manager.controllers.load.decision import judge_overload
from manager.controllers.load.samples import LoadHistory
from manager.controllers.runner import Controller
from manager.dispatcher.usage.points import UsagePoint
from manager.state.cluster_version import runs_release
from manager.state.lookup import proxy_node_ids
from manager.state.stack_policy import select_for_cluster_status
from manager.state.status.request_failures import judged_routes
from manager.store.base import PutObject, Store, StoreView

POLL_INTERVAL = 60.0  # seconds
HISTORY_SECONDS = 5 * USAGE_INTERVAL

QueryUsage = Callable[[int, int, frozenset[str]], Awaitable[tuple[list[UsagePoint], list[str]]]]


class LoadController(Controller):
    """Writes `Node.overloads` and `Service.overloads`."""

    name = "load"

    def __init__(self, store: Store, query_usage: QueryUsage) -> None:
        self._store = store
        self._query_usage = query_usage
        self._mostly_failed_at: dict[str, float] = {}  # by route; its error has already reported those failures

    async def sync(self, key: str) -> float:
        history = await self._read_history()
        view = self._store.view()
        self._note_failing_routes(view, history.now)

        judged: list[tuple[Node | Service, dict[str, Overload]]] = []
        judged += ((node, _judge_node(node, history)) for node in view.all(Node))
        judged += (
            (service, self._judge_service(view, service, history)) for service in _select_services(view, history)
        )
        for subject, overloads in judged:
            if overloads != subject.overloads:
                with suppress(VersionConflict):  # the next poll decides again
                    await self._store.commit([PutObject(replace(subject, overloads=overloads))], leading=True)
        return POLL_INTERVAL

    async def _read_history(self) -> LoadHistory:
        view = self._store.view()
        now = view.now.timestamp()
        keys = frozenset([*(node.id for node in view.all(Node)), *view.sizes(Service, "web")])
        points, _ = await self._query_usage(int(now) - HISTORY_SECONDS, USAGE_INTERVAL, keys)

        view = self._store.view()
        return LoadHistory(points, _select_reporting_nodes(view, proxy_node_ids(view)), now)

    def _note_failing_routes(self, view: StoreView, now: float) -> None:
        recent = {route: at for route, at in self._mostly_failed_at.items() if now - at < HISTORY_SECONDS}
        services = view.find(Service, "failing_requests", "true")
        self._mostly_failed_at = recent | {route: now for service in services for route in service.request_failures}

    def _judge_service(self, view: StoreView, service: Service, history: LoadHistory) -> dict[str, Overload]:
        tasks = view.find(Task, "service", service.id)
        task_nodes = {task.node_id for task in tasks if task.status.state is task.desired_state is TaskState.RUNNING}
        samples = {MEMORY_LIMIT: [*history.memory_limit_samples(service.id, _select_reporting_nodes(view, task_nodes))]}
        for route in judged_routes(service):
            first_report = self._mostly_failed_at.get(route, 0.0) + USAGE_INTERVAL
            samples[route] = [sample for sample in history.route_samples(route) if sample.at >= first_report]

        judged = {key: judge_overload(each, service.overloads.get(key), history.now) for key, each in samples.items()}
        return {key: overload for key, overload in judged.items() if overload}


def _judge_node(node: Node, history: LoadHistory) -> dict[str, Overload]:
    overloads = {}
    for resource in (CPU, MEMORY, PROXY):
        samples = [*history.node_samples(node.id, resource)]
        if overload := judge_overload(samples, node.overloads.get(resource), history.now):
            overloads[resource] = overload
    return overloads


def _select_services(view: StoreView, history: LoadHistory) -> list[Service]:
    """Return the services, other than those of previews, that are overloaded or may become so."""
    ids = history.list_services_near_limit()
    ids.update(service.id for service in view.find(Service, "overloaded", "true"))
    ids.update(each.id for route in history.list_routes_with_failures() for each in view.find(Service, "web", route))
    services = (view.get(Service, service_id) for service_id in sorted(ids))
    return select_for_cluster_status(view, filter(None, services))


def _select_reporting_nodes(view: StoreView, node_ids: Iterable[str]) -> list[str]:
    nodes = (view.get(Node, node_id) for node_id in node_ids)
    return [node.id for node in nodes if node and runs_release(node, "0.9.0")]
