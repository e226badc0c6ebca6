"""Provides pure functions that aggregate the nodes' usage reports into time series."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from common.protocol.wire import USAGE_INTERVAL, NodeLoad, RouteSample, UsageSample
from common.web.request_history import add_route_samples

SAMPLE_INTERVAL = USAGE_INTERVAL
HOUR, DAY = 3600, 86400  # seconds
RETENTION_DAYS = 7


class UsagePoint(msgspec.Struct, array_like=True):
    """Holds the average usage over `seconds` starting at `at`, by service ID and node ID, and the total requests by route.

    `loads` is by node ID, and is dropped when points are aggregated into longer steps.
    """

    at: int
    seconds: int = SAMPLE_INTERVAL
    services: dict[str, UsageSample] = {}
    nodes: dict[str, UsageSample] = {}
    routes: dict[str, RouteSample] = {}
    loads: dict[str, NodeLoad] = {}


def resample_points(points: Iterable[UsagePoint], step: int) -> list[UsagePoint]:
    """Aggregate points into steps of `step` seconds, oldest first. Missing data within a step counts as zero usage."""
    buckets: dict[int, UsagePoint] = {}
    for point in points:
        at = point.at // step * step
        accumulate_usage_point(buckets.setdefault(at, UsagePoint(at, step)), point, min(point.seconds / step, 1.0))
    return [buckets[at] for at in sorted(buckets)]


def accumulate_usage_point(into: UsagePoint, point: UsagePoint, share: float = 1.0) -> None:
    add_route_samples(into.routes, point.routes)
    if into.seconds == SAMPLE_INTERVAL:
        into.loads.update(point.loads)
    for sums, samples in ((into.services, point.services), (into.nodes, point.nodes)):
        if not sums and share == 1.0:  # fast path, since there can be a thousand services
            sums.update(samples)
            continue
        for id, (cpu, memory, third) in samples.items():
            total = sums.get(id, (0.0, 0, 0))
            sums[id] = (round(total[0] + cpu * share, 6), total[1] + int(memory * share), total[2] + int(third * share))


def filter_usage_point(point: UsagePoint, keys: frozenset[str] | None) -> UsagePoint:
    """Restrict the point to the services, routes and node loads in `keys`. None selects the usage of all services and nodes."""
    if keys is None:
        return UsagePoint(point.at, point.seconds, point.services, point.nodes)
    services = {id: point.services[id] for id in point.services.keys() & keys}
    routes = {route: point.routes[route] for route in point.routes.keys() & keys}
    loads = {id: point.loads[id] for id in point.loads.keys() & keys}
    return UsagePoint(point.at, point.seconds, services, routes=routes, loads=loads)


def rescale_last_usage_point(points: list[UsagePoint], now: float) -> list[UsagePoint]:
    """Rescale the last step, if it is still in progress, to the average over its elapsed part."""
    if not points:
        return []
    last = points[-1]
    if (elapsed := int(now // SAMPLE_INTERVAL + 1) * SAMPLE_INTERVAL - last.at) >= last.seconds:
        return points
    rescaled = UsagePoint(last.at, elapsed)
    accumulate_usage_point(rescaled, last, last.seconds / elapsed)
    return [*points[:-1], rescaled]
