"""Keeps the recent requests of one route. It performs no I/O, and times are seconds on a monotonic clock."""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass, field

from common.protocol.wire import RequestCounts
from common.web.failing_requests import are_requests_failing

MIN_WINDOW = 10.0  # seconds
MAX_WINDOW = 900.0  # seconds; on a quiet route, the window grows until it has MIN_REQUESTS
MIN_REQUESTS = 20
MIN_FAILURES = 3  # fewer than the leader requires, because a route's requests can be spread over nodes
RECOVERY_TIME = 3.0  # seconds without a failure, after which RECOVERY_REQUESTS successes cancel the earlier failures
RECOVERY_REQUESTS = 5
REDIRECTS_PER_FAILURE = 2  # may have led to it, as from / through /home to /login, so they are not successes


@dataclass
class _Interval:
    started_at: float
    succeeded: int = 0
    redirects: int = 0  # included in `succeeded`
    failed: int = 0
    sources: Counter[int] = field(default_factory=Counter)  # failures by the hash of their client and path


def identify_source(client: str, path: str) -> int:
    return hash((client, path))


class RequestWindow:
    """Call `add_failure` for each failed request, and `advance` about once per second."""

    def __init__(self, now: float) -> None:
        self._intervals: deque[_Interval] = deque()
        self._current = _Interval(now)
        self._last_failure_at = now
        self._successes_since_failure = 0
        self._cause = ""
        self.failing_since: float | None = None

    @property
    def has_failures(self) -> bool:
        return any(interval.failed for interval in (self._current, *self._intervals))

    def count_sources(self) -> Counter[int]:
        sources: Counter[int] = Counter()
        for interval in self._intervals:
            sources.update(interval.sources)
        return sources

    def add_failure(self, now: float, client: str, path: str, cause: str, *, is_front_page: bool) -> None:
        self._current.failed += 1
        if not is_front_page:
            self._current.sources[identify_source(client, path)] += 1
        self._last_failure_at = now
        self._successes_since_failure = 0
        self._cause = cause

    def advance(self, now: float, succeeded: int, redirects: int) -> None:
        """Close the current interval with its successful requests, which include `redirects`, and update `failing_since`."""
        closed = self._current
        self._current = _Interval(now)
        closed.succeeded = succeeded
        closed.redirects = redirects
        if closed.failed or closed.succeeded:
            self._intervals.append(closed)
        if not closed.failed:
            self._successes_since_failure += succeeded
        self._drop_old_intervals(now)

        were_failing = self.failing_since is not None
        if not are_requests_failing([self.count(now)], were_failing=were_failing, min_failures=MIN_FAILURES):
            self.failing_since = None
        elif not were_failing:
            failing = (each for each in self._intervals if each.failed > each.succeeded - each.redirects)
            self.failing_since = next(failing).started_at

    def _drop_old_intervals(self, now: float) -> None:
        if self._successes_since_failure >= RECOVERY_REQUESTS and now - self._last_failure_at >= RECOVERY_TIME:
            while self.has_failures:
                self._intervals.popleft()

        remaining = sum(interval.failed + interval.succeeded for interval in self._intervals)
        while self._intervals:
            oldest = self._intervals[0]
            remaining -= oldest.failed + oldest.succeeded
            max_age = MIN_WINDOW if remaining >= MIN_REQUESTS else MAX_WINDOW
            if now - oldest.started_at <= max_age:
                return
            self._intervals.popleft()

    def count(self, now: float) -> RequestCounts:
        """Count the requests, without the most frequent failure: one client and one broken URL say nothing about the site."""
        if not self._intervals:
            return RequestCounts()

        ignored = max(self.count_sources().values(), default=0)
        failed = sum(interval.failed for interval in self._intervals) - ignored
        redirects = sum(interval.redirects for interval in self._intervals)
        redirects_to_failures = min(redirects, REDIRECTS_PER_FAILURE * failed)
        return RequestCounts(
            failed=failed,
            ignored=ignored,
            succeeded=sum(interval.succeeded for interval in self._intervals) - redirects_to_failures,
            seconds=max(1.0, now - self._intervals[0].started_at),
            failing_for=0 if self.failing_since is None else now - self.failing_since,
            last_failure_age=now - self._last_failure_at,
            cause=self._cause,
        )
