"""Renders the rules with which HAProxy keeps a latency histogram for each backend, and parses it. It performs no I/O.

Latency is the time until the response's headers, so a download or a WebSocket is not slow. The histograms are one stick table
with an entry per backend and bucket. They omit failed and abandoned requests, whose log lines have a duration.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator

from worker.proxy.layout import LATENCY_BUCKETS_MAP

SLOW_REQUEST_TIME = 1.0  # seconds
TABLE_NAME = ".latency"
TABLE_BACKEND = f"backend {TABLE_NAME}\n  stick-table type integer size 1m store http_req_cnt"
_DECADE_BOUNDS = (10, 12, 15, 20, 25, 30, 40, 50, 60, 80)
# The upper bound of each bucket, in milliseconds. The last bucket also takes all longer requests.
_BOUNDS = (1, 2, 3, 4, 5, 6, 8, *(bound * 10**power for power in range(5) for bound in _DECADE_BOUNDS))
_TABLE_ENTRY = re.compile(r" key=(\d+) .* http_req_cnt=(\d+)")


def frontend_rules() -> Iterator[str]:
    """Yield the timing rules. Access rules use the other two stick counters."""
    bucket = f"date(0,ms),sub(txn.started_at),map_int_int({LATENCY_BUCKETS_MAP},0)"
    is_slow = f"{{ var(txn.bucket) -m int gt {_find_bucket(SLOW_REQUEST_TIME)} }}"
    yield "  http-request set-var(txn.started_at) date(0,ms)"
    yield f"  http-response set-var(txn.bucket) {bucket} if {{ status lt 500 }}"
    yield f"  http-response track-sc2 be_id,mul({len(_BOUNDS)}),add(txn.bucket) table {TABLE_NAME}"
    yield f"  http-response lua.log_response if {is_slow} || {{ stopping }} {{ var(txn.bucket) -m found }}"


def render_buckets_map() -> bytes:
    """Map ranges of milliseconds to bucket numbers. The first matching line applies."""
    ranges = [*(f"0:{bound}" for bound in _BOUNDS[:-1]), "0:"]
    return "".join(f"{span} {bucket}\n" for bucket, span in enumerate(ranges)).encode()


def parse_histograms(table: str) -> dict[int, dict[int, int]]:
    """Convert the output of "show table" to request counts by backend ID and upper bound."""
    histograms: dict[int, dict[int, int]] = {}
    for entry in _TABLE_ENTRY.finditer(table):
        backend_id, bucket = divmod(int(entry[1]), len(_BOUNDS))
        histograms.setdefault(backend_id, {})[_BOUNDS[bucket]] = int(entry[2])
    return histograms


def find_upper_bound(seconds: float) -> int:
    return _BOUNDS[_find_bucket(seconds)]


def _find_bucket(seconds: float) -> int:
    return min(bisect_left(_BOUNDS, round(seconds * 1000)), len(_BOUNDS) - 1)
