"""Counts each route's responses since the start of a deploy. It performs no I/O, and times are seconds on a monotonic clock."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from common.protocol.wire import ReleaseMark, RequestTotals, RouteSample


@dataclass
class _ReleaseCount:
    release: ReleaseMark
    started_at: float
    total: int = 0
    failed: int = 0


class ReleaseRequestCounter:
    def __init__(self) -> None:
        self._counts: dict[str, _ReleaseCount] = {}  # by route

    def forget(self, routes: Iterable[str]) -> None:
        for route in routes:
            self._counts.pop(route, None)

    def add(self, samples: Mapping[str, RouteSample]) -> None:
        for route, sample in samples.items():
            if count := self._counts.get(route):
                count.total += sample.total
                count.failed += sample.failed

    def count(self, releases: Mapping[str, ReleaseMark], now: float) -> dict[str, RequestTotals]:
        """Return the totals by route. A new mark starts a count, even if its route has not reached this node yet."""
        totals = {}
        for route, release in releases.items():
            if route not in self._counts or release > self._counts[route].release:
                self._counts[route] = _ReleaseCount(release, now)
            count = self._counts[route]
            totals[route] = RequestTotals(total=count.total, failed=count.failed, seconds=now - count.started_at)
        return totals
