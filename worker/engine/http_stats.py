"""Collects per-service HTTP response statistics from this node's proxy."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

import msgspec

from common.errors import Unavailable
from worker.proxy.proxy import WebProxy

_STATUS_COLUMNS = ("hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")


class HttpStats(msgspec.Struct, frozen=True, array_like=True):
    """Holds HTTP response statistics.

    `counts` has the number of 1xx, 2xx, … 5xx responses, `failed` the number of connection and response errors, and `mean_latency` the
    recent mean response time in seconds.
    """

    counts: list[float]
    failed: float
    mean_latency: float


async def collect_http_stats(proxy: WebProxy) -> dict[str, HttpStats]:
    """Return the statistics by service name. They count from the start of the proxy process, which restarts when routes change."""
    try:
        rows = await proxy.traffic.server_counters()
    except Unavailable:
        return {}
    by_service: defaultdict[str, list[HttpStats]] = defaultdict(list)
    for service, row in rows:
        by_service[service].append(parse_haproxy_row(row))
    return {service: merge_http_stats(tasks) for service, tasks in by_service.items()}


def parse_haproxy_row(row: Mapping[str, str]) -> HttpStats:
    """Parse one task's row of HAProxy statistics. The columns are defined in section 9.1 of its management guide."""
    failed = int(row["econ"] or 0) + int(row["eresp"] or 0)
    return HttpStats([int(row[name] or 0) for name in _STATUS_COLUMNS], failed, int(row["rtime"] or 0) / 1000)


def merge_http_stats(samples: Iterable[HttpStats]) -> HttpStats:
    """Sum the statistics, weighting each mean response time by its number of responses."""
    counts, failed, total_time = [0.0] * len(_STATUS_COLUMNS), 0.0, 0.0
    for stats in samples:
        counts = [sum(pair) for pair in zip(counts, stats.counts, strict=True)]
        failed += stats.failed
        total_time += stats.mean_latency * sum(stats.counts)
    return HttpStats(counts, failed, total_time / sum(counts) if any(counts) else 0.0)


def http_rates(previous: HttpStats, current: HttpStats, seconds: float) -> HttpStats:
    """Return per-second rates between two samples. A restarted proxy counts from zero."""
    baseline = previous if sum(current.counts) >= sum(previous.counts) else HttpStats([0] * len(_STATUS_COLUMNS), 0, 0)
    counts = [max(0, new - old) / seconds for old, new in zip(baseline.counts, current.counts, strict=True)]
    return HttpStats(
        [round(count, 3) for count in counts],
        round(max(0, current.failed - baseline.failed) / seconds, 3),
        current.mean_latency,
    )
