"""Merges the request history of routes across nodes and intervals. It performs no I/O.

Percentiles cannot be merged, so latencies stay histograms until a response is built.
"""

from __future__ import annotations

from collections.abc import Mapping

from common.protocol.wire import RouteSample


def add_route_samples(totals: dict[str, RouteSample], samples: Mapping[str, RouteSample]) -> None:
    for route, sample in samples.items():
        before = totals.get(route)
        if before is None:
            totals[route] = sample
            continue
        totals[route] = RouteSample(
            total=before.total + sample.total,
            failed=before.failed + sample.failed,
            latencies=_add_counts(before.latencies, sample.latencies),
            failures_by_minute=_add_counts(before.failures_by_minute, sample.failures_by_minute),
        )


def _add_counts(first: Mapping[int, int], second: Mapping[int, int]) -> dict[int, int]:
    sums = dict(first)
    for key, count in second.items():
        sums[key] = sums.get(key, 0) + count
    return sums


def latency_percentile(sample: RouteSample, percent: int) -> float | None:
    """Return the seconds within which that share of the requests had a response, or None if none was timed."""
    timed = sum(sample.latencies.values())
    covered = 0
    for bound, count in sorted(sample.latencies.items()):
        covered += count
        if covered * 100 >= timed * percent:
            return bound / 1000
    return None
