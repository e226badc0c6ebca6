"""Polls the nodes while a route is suspected or failing, and stores only the beginning and the end of a failure."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress

from msgspec.structs import replace

from common.errors import VersionConflict
from common.model import Node, Service
from common.model.web import RequestFailure
from common.protocol.wire import LoadReport, LoadRequest
from manager.controllers.requests.decision import judge_route
from manager.controllers.runner import ONLY_KEY, Controller
from manager.dispatcher.remote.managers import LoadRequests
from manager.state.lookup import proxy_node_ids
from manager.state.status.request_failures import judged_routes, suspecting_nodes
from manager.store.base import ObjectChange, PutObject, Store, StoreView

POLL_INTERVAL = 2.0  # seconds
MAX_NODES_PER_SECOND = 200
RESTART_GRACE_PERIOD = 30.0  # seconds for which a new leader keeps a record while restarted nodes have counted nothing


class RequestFailureController(Controller):
    """Writes `Service.request_failures`."""

    name = "request failures"
    kinds = (Node,)

    def __init__(
        self, store: Store, query_loads: Callable[[LoadRequests], Awaitable[Mapping[str, LoadReport]]]
    ) -> None:
        self._store = store
        self._query_loads = query_loads
        self._clock = asyncio.get_running_loop().time
        self._started_at = self._clock()
        self._polled_routes: set[str] = set()

    def start(self, view: StoreView) -> Iterable[str]:
        return (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        is_suspecting = isinstance(change.after, Node) and change.after.description.suspected_routes
        return (ONLY_KEY,) if is_suspecting and not self._polled_routes else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        counted_routes = self._polled_routes  # nodes without failures start counting at the first poll
        routes_by_service = _find_routes_to_poll(view)
        self._polled_routes = {route for routes in routes_by_service.values() for route in routes}
        if not self._polled_routes:
            return None

        node_ids = proxy_node_ids(view)
        reports = await self._query_loads(dict.fromkeys(node_ids, LoadRequest(routes=sorted(self._polled_routes))))
        for service_id, routes in routes_by_service.items():
            await self._update_service(service_id, routes & counted_routes, reports)
        return max(POLL_INTERVAL, len(node_ids) / MAX_NODES_PER_SECOND)

    async def _update_service(self, service_id: str, routes: set[str], reports: Mapping[str, LoadReport]) -> None:
        view = self._store.view()
        service = view.get(Service, service_id)
        if service is None:
            return

        failures = {}
        for route in judged_routes(service):
            failure = (
                self._judge(view, service, route, reports) if route in routes else service.request_failures.get(route)
            )
            if failure:
                failures[route] = failure
        if failures != service.request_failures:
            with suppress(VersionConflict):  # the next poll decides again
                await self._store.commit([PutObject(replace(service, request_failures=failures))], leading=True)

    def _judge(
        self, view: StoreView, service: Service, route: str, reports: Mapping[str, LoadReport]
    ) -> RequestFailure | None:
        """Judge the route, but do not mistake missing counts for a recovery."""
        counts = [report.requests[route] for report in reports.values() if route in report.requests]
        if recorded := service.request_failures.get(route):
            if any(node.id not in reports for node in suspecting_nodes(view, route)):
                return recorded
            has_requests = any(each.failed or each.succeeded for each in counts)
            if not has_requests and self._clock() - self._started_at < RESTART_GRACE_PERIOD:
                return recorded
        return judge_route(view, service, route, counts)


def _find_routes_to_poll(view: StoreView) -> dict[str, set[str]]:
    """Return the failing and the suspected routes, by service ID."""
    routes = {service.id: {*service.request_failures} for service in view.find(Service, "failing_requests", "true")}
    for route in {route for node in suspecting_nodes(view) for route in node.description.suspected_routes}:
        for service in view.find(Service, "web", route):
            routes.setdefault(service.id, set()).add(route)
    return routes
