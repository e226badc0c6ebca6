"""Reads what nodes and the leader have recorded about failing requests (common/web/failing_requests.py)."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Node, Service, Stack, WebRoute
from common.protocol.checkup import ERROR
from common.responses.status import BrokenRouteJson
from common.web.failing_requests import ERROR_LOG_NAME
from common.web.service_routes import explicit_web_routes
from manager.state.lookup import summarize_names
from manager.state.status.problems import ServiceProblem
from manager.state.tasks.slots import desired_replicas
from manager.store.base import StoreView

REQUESTS = "requests"
_DECISION_TIME = timedelta(seconds=20)  # within which the leader confirms a suspicion, given enough requests
_TIME_FORMAT = "%Y-%m-%d %H:%M:%S UTC"


def judged_routes(service: Service) -> list[str]:
    """Return the routes whose requests should succeed. A service that is stopped, asleep or in maintenance has none."""
    if service.stopped or service.maintenance or desired_replicas(service.spec.mode) == 0:
        return []
    return [route.host_path for route in explicit_web_routes(service.spec) if not route.maintenance]


def suspecting_nodes(view: StoreView, route: str = "") -> Iterator[Node]:
    """Yield the live nodes on which the requests of `route`, or of any route, mostly fail."""
    for node in view.find(Node, "suspects_routes", "true"):
        if node.status.state != "down" and (not route or route in node.description.suspected_routes):
            yield node


def is_checking_requests(view: StoreView, service: Service) -> bool:
    """Return whether the verdict may be about to change: requests have just begun to fail, or may be recovering after a deploy."""
    if service.request_failures:
        return True

    return any(
        view.now - node.description.suspected_routes[route] < _DECISION_TIME
        for route in judged_routes(service)
        for node in suspecting_nodes(view, route)
    )


def list_broken_routes(view: StoreView, stack: Stack) -> list[BrokenRouteJson]:
    """Return the stack's failing routes, except those that already failed when its last deploy started."""
    return [
        {"Route": route, "Seconds": round((view.now - failure.since).total_seconds(), 1)}
        for service in view.find(Service, "stack", stack.spec.name)
        for route, failure in service.request_failures.items()
        if failure.since > stack.current_revision.at and route in judged_routes(service)
    ]


def find_request_problem(view: StoreView, service: Service, route: WebRoute) -> ServiceProblem | None:
    failure = service.request_failures.get(route.host_path)
    if failure is None or route.host_path not in judged_routes(service):
        return None

    details = f"{failure.failed} of {failure.total} when detected; {failure.cause}"
    text = f"most requests have failed since {failure.since:{_TIME_FORMAT}} ({details})"
    remedy = f"check `shoal service logs {service.spec.name}`, and {ERROR_LOG_NAME} in the nodes' data directory for the proxy's own errors"
    others = (each for each in view.find(Service, "web", route.host_path) if each.id != service.id)
    if names := sorted(each.spec.name for each in others if route.host_path in judged_routes(each)):
        text += f"; the route is shared with {summarize_names(names)}, so this service may not be the one that fails"
    if failure.change:
        text += f"; the last change before that was {failure.change} at {failure.changed_at:{_TIME_FORMAT}}"
        remedy += "; if the change caused it, correct it or roll it back"
    return ServiceProblem(REQUESTS, ERROR, text, remedy)
