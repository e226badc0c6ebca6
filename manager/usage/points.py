"""Usage as points in time: sums of what nodes said, in steps of some length. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from common.wire import UsageSample

SAMPLE_INTERVAL, HOUR, DAY = 300, 3600, 86400  # seconds
RETENTION_DAYS = 7  # days


class UsagePoint(msgspec.Struct, array_like=True):
    """By the ids of services and nodes: as wire.Usage has it, on average over `seconds` from `at`."""

    at: int
    seconds: int = SAMPLE_INTERVAL
    services: dict[str, UsageSample] = {}
    nodes: dict[str, UsageSample] = {}


def resample_points(points: Iterable[UsagePoint], step: int) -> list[UsagePoint]:
    """In steps of so many seconds, the oldest first. What was not there for a part of a step used nothing then."""
    found: dict[int, UsagePoint] = {}
    for point in points:
        at = point.at // step * step
        accumulate_point(found.setdefault(at, UsagePoint(at, step)), point, min(point.seconds / step, 1.0))
    return [found[at] for at in sorted(found)]


def accumulate_point(into: UsagePoint, point: UsagePoint, share: float = 1.0) -> None:
    """Add this share of a point to another one."""
    for sums, more in ((into.services, point.services), (into.nodes, point.nodes)):
        if not sums and share == 1.0:  # as most are, and there may be a thousand services
            sums.update(more)
            continue
        for id, (cpu, memory, third) in more.items():
            known = sums.get(id, (0.0, 0, 0))
            sums[id] = (round(known[0] + cpu * share, 6), known[1] + int(memory * share), known[2] + int(third * share))


def filter_point(point: UsagePoint, services: frozenset[str] | None) -> UsagePoint:
    """None for all, and the nodes."""
    if services is None:
        return point
    return UsagePoint(point.at, point.seconds, {id: used for id, used in point.services.items() if id in services}, {})


def rescale_partial_step(points: list[UsagePoint], now: float) -> list[UsagePoint]:
    """The last step is not over: it is the average of what there was of it."""
    if not points:
        return []
    last = points[-1]
    if (passed := int(now // SAMPLE_INTERVAL + 1) * SAMPLE_INTERVAL - last.at) >= last.seconds:
        return points
    whole = UsagePoint(last.at, passed)
    accumulate_point(whole, last, last.seconds / passed)
    return [*points[:-1], whole]
