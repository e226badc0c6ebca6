"""What services' tasks answered to requests at their web addresses, as this node's proxy counts it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

import msgspec

from common.errors import Unavailable
from worker.node.node import Engine

_STATUS_COLUMNS = ("hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")


class HttpStats(msgspec.Struct, frozen=True, array_like=True):
    """`counts`: answers with the status 1xx, 2xx, … 5xx; `failed`: connections and answers that broke. `seconds`: the mean time until
    tasks answered of late."""

    counts: list[float]
    failed: float
    seconds: float


async def collect_http_stats(engine: Engine) -> dict[str, HttpStats]:
    """By services' names, since the proxy's process began, as it does after new addresses."""
    try:
        rows = await engine.networks.web.counters()
    except Unavailable:
        return {}
    found: defaultdict[str, list[HttpStats]] = defaultdict(list)
    for service, row in rows:
        found[service].append(parse_haproxy_row(row))
    return {service: merge_http_stats(tasks) for service, tasks in found.items()}


def parse_haproxy_row(row: Mapping[str, str]) -> HttpStats:
    """By the names of HAProxy's management guide, 9.1."""
    failed = int(row["econ"] or 0) + int(row["eresp"] or 0)
    return HttpStats([int(row[name] or 0) for name in _STATUS_COLUMNS], failed, int(row["rtime"] or 0) / 1000)


def merge_http_stats(found: Iterable[HttpStats]) -> HttpStats:
    """The time of those that answered often counts as often."""
    counts, failed, waited = [0.0] * len(_STATUS_COLUMNS), 0.0, 0.0
    for one in found:
        counts = [sum(pair) for pair in zip(counts, one.counts, strict=True)]
        failed += one.failed
        waited += one.seconds * sum(one.counts)
    return HttpStats(counts, failed, waited / sum(counts) if any(counts) else 0.0)


def http_rates(before: HttpStats, now: HttpStats, seconds: float) -> HttpStats:
    """Answers each second between two looks. A new process counts from 0."""
    begun = before if sum(now.counts) >= sum(before.counts) else HttpStats([0] * len(_STATUS_COLUMNS), 0, 0)
    counts = [max(0, new - old) / seconds for old, new in zip(begun.counts, now.counts, strict=True)]
    return HttpStats(
        [round(count, 3) for count in counts], round(max(0, now.failed - begun.failed) / seconds, 3), now.seconds
    )
