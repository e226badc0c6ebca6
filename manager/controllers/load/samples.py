"""Classifies the usage history of a node, a service or a route. It performs no I/O.

An interval yields no LOW sample unless every node that matters has reported it, so that silence is not mistaken for a recovery.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from common.model.overload import HIGH_USAGE, RECOVERED_USAGE
from common.protocol.wire import USAGE_INTERVAL, RouteSample
from manager.controllers.load.decision import Level, Sample
from manager.dispatcher.usage.points import UsagePoint

HIGH_FAILURE_SHARE = 0.05
RECOVERED_FAILURE_SHARE = 0.025
MIN_REQUESTS = 50  # per interval
MIN_FAILURES = 10  # per interval; a healthy route with few requests can exceed the share by chance
_MINUTES_PER_INTERVAL = USAGE_INTERVAL // 60


class LoadHistory:
    """Holds the latest points of the usage history, oldest first. `proxy_nodes` are the IDs of the nodes that should report."""

    def __init__(self, points: Iterable[UsagePoint], proxy_nodes: Collection[str], now: float) -> None:
        self.now = now
        self._points = {point.at: point for point in points}
        self._complete = {at for at, point in self._points.items() if _has_reports(point, proxy_nodes)}
        self._highest_limit_usage = {at: _find_highest_limit_usage(point) for at, point in self._points.items()}

    def list_services_near_limit(self) -> set[str]:
        return {service_id for samples in self._highest_limit_usage.values() for service_id in samples}

    def list_routes_with_failures(self) -> set[str]:
        return {route for point in self._points.values() for route, sample in point.routes.items() if sample.failed}

    def node_samples(self, node_id: str, resource: str) -> Iterator[Sample]:
        for at, point in self._points.items():
            load = point.loads.get(node_id)
            if load and (usage := load.resources.get(resource)):
                yield Sample(at, load.seconds, _classify_usage(usage.share), usage.share, usage.consumer)

    def memory_limit_samples(self, service_id: str, task_nodes: Collection[str]) -> Iterator[Sample]:
        """Yield the usage of the service's fullest task. `task_nodes` are the IDs of the nodes that should report it."""
        for at, point in self._points.items():
            sample = self._highest_limit_usage[at].get(service_id, Sample(at, USAGE_INTERVAL, Level.LOW, 0.0))
            if sample.level is Level.HIGH or _has_reports(point, task_nodes):
                yield sample

    def route_samples(self, route: str) -> Iterator[Sample]:
        """Yield the route's share of failures. Nodes report an interval's requests during the next one."""
        for at, point in self._points.items():
            requests = point.routes.get(route, RouteSample())
            level = _classify_requests(requests)
            reported_at = at + USAGE_INTERVAL
            is_overdue = self.now >= reported_at + USAGE_INTERVAL
            if reported_at in self._complete or (is_overdue and level is Level.HIGH):
                yield Sample(reported_at, USAGE_INTERVAL, level, requests.failed / max(requests.total, 1))


def _has_reports(point: UsagePoint, node_ids: Collection[str]) -> bool:
    return bool(point.loads) and all(node_id in point.loads for node_id in node_ids)


def _find_highest_limit_usage(point: UsagePoint) -> dict[str, Sample]:
    highest: dict[str, Sample] = {}
    for load in point.loads.values():
        for service_id, share in load.memory_limits.items():
            if service_id not in highest or share > highest[service_id].share:
                highest[service_id] = Sample(point.at, load.seconds, _classify_usage(share), share)
    return highest


def _classify_usage(share: float) -> Level:
    if share > HIGH_USAGE:
        return Level.HIGH
    return Level.LOW if share < RECOVERED_USAGE else Level.ELEVATED


def _classify_requests(requests: RouteSample) -> Level:
    """Judge by the median minute, because a short burst of failures can exceed the share in two adjacent intervals."""
    if requests.failed <= RECOVERED_FAILURE_SHARE * requests.total:
        return Level.LOW

    by_minute = [requests.failures_by_minute.get(minute, 0) for minute in range(_MINUTES_PER_INTERVAL)]
    has_enough_requests = requests.total >= MIN_REQUESTS and sum(by_minute) >= MIN_FAILURES
    median = sorted(by_minute)[len(by_minute) // 2]
    steady_failures = min(median * _MINUTES_PER_INTERVAL, requests.failed)
    if has_enough_requests and steady_failures > HIGH_FAILURE_SHARE * requests.total:
        return Level.HIGH
    return Level.ELEVATED
