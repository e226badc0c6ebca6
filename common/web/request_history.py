"""Merges the request history of routes across nodes and intervals. It performs no I/O.

Percentiles cannot be merged, so latencies stay histograms until a response is built.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from common.protocol.wire import NotableRequest, RouteSample

MAX_LISTED_REQUESTS = 50  # slow ones, and as many failed ones


def add_route_samples(totals: dict[str, RouteSample], samples: Mapping[str, RouteSample]) -> None:
    for route, sample in samples.items():
        before = totals.get(route)
        if before is None:
            totals[route] = sample
            continue
        latencies = Counter(before.latencies)
        latencies.update(sample.latencies)
        totals[route] = RouteSample(before.total + sample.total, before.failed + sample.failed, dict(latencies))


def latency_percentile(sample: RouteSample, percent: int) -> float | None:
    """Return the seconds within which that share of the requests had a response, or None if none was timed."""
    timed = sum(sample.latencies.values())
    covered = 0
    for bound, count in sorted(sample.latencies.items()):
        covered += count
        if covered * 100 >= timed * percent:
            return bound / 1000
    return None


def select_latest_requests(
    requests: Iterable[NotableRequest], limit: int = MAX_LISTED_REQUESTS
) -> list[NotableRequest]:
    """Return up to `limit` slow and `limit` failed requests, newest first. Neither kind displaces the other."""
    counts: Counter[bool] = Counter()
    selected = []
    for request in sorted(requests, key=lambda request: request.at, reverse=True):
        counts[request.has_failed] += 1
        if counts[request.has_failed] <= limit:
            selected.append(request)
    return selected
