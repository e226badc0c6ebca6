"""Feeds each route's window with failures from the proxy's log, and with successes from its counters.

The counters are read only for routes that had a failure recently, or that the leader is polling.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice

from common.errors import Unavailable
from common.protocol.wire import RequestCounts
from worker.proxy.failures.window import RequestWindow
from worker.proxy.log_records import RequestRecord
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import SERVER_STATS
from worker.proxy.sites import ProxySite

POLL_INTERVAL = 1.0  # seconds
_WATCH_TIME = 30.0  # seconds for which a route is counted after the leader has polled it
_MAX_RECORD_AGE = 5.0  # seconds; older records were buffered during a restart, while no successes were counted
_HUNG_PAGE_TIME = 10.0  # seconds; a client that leaves the front page after this long has seen it fail
_MAX_REPORTED_ROUTES = 100
SUCCESS_COLUMNS = ("hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx")


@dataclass
class _WatchedRoute:
    window: RequestWindow
    watched_until: float = 0
    suspected_at: datetime | None = None
    pid: int = 0  # of the process from which `successes` was read
    successes: Counter[str] = field(default_factory=Counter)  # by column


class RequestFailureMonitor:
    """Tracks the routes with recent failures. Routes are identified by their host and path."""

    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._sites: dict[str, ProxySite] = {}  # by backend
        self._backends: dict[str, str] = {}  # by route
        self._watched: dict[str, _WatchedRoute] = {}
        self._has_work = asyncio.Event()

    def set_sites(self, sites: Iterable[ProxySite]) -> None:
        self._sites = {site.name: site for site in sites if not site.route.maintenance}
        self._backends = {site.route.host_path: name for name, site in self._sites.items()}
        self._watched = {route: watched for route, watched in self._watched.items() if route in self._backends}

    def suspected_routes(self) -> dict[str, datetime]:
        routes = ((route, watched.suspected_at) for route, watched in self._watched.items() if watched.suspected_at)
        return dict(islice(routes, _MAX_REPORTED_ROUTES))

    def observe(self, record: RequestRecord) -> None:
        """Count the request if it failed. A route without a ready task is left to the verdict on its tasks."""
        site = self._sites.get(record.backend)
        if site is None or record.found_no_task or time.time() - record.finished_at > _MAX_RECORD_AGE:
            return

        is_front_page = record.method in ("GET", "HEAD") and record.path.rstrip("/") == site.route.path.rstrip("/")
        if record.was_abandoned:
            if not is_front_page or record.seconds < _HUNG_PAGE_TIME:
                return
            cause = "the client gave up waiting"
        elif record.status >= 500:
            cause = f"status {record.status}: {record.proxy_error or 'sent by the application'}"
        else:
            return
        window = self._watch(site.route.host_path).window
        window.add_failure(time.monotonic(), record.visitor, record.path, cause, is_front_page=is_front_page)

    def report(self, routes: Iterable[str]) -> dict[str, RequestCounts]:
        """Return the routes' recent requests. For a route without failures, counting starts with the first call."""
        now = time.monotonic()
        counts = {}
        for route in self._backends.keys() & routes:
            watched = self._watch(route)
            watched.watched_until = now + _WATCH_TIME
            counts[route] = watched.window.count(now)
        return counts

    def count_if_failed(self, route: str) -> RequestCounts | None:
        """Return the route's recent requests, or None if none of them has failed."""
        watched = self._watched.get(route)
        return watched.window.count(time.monotonic()) if watched and watched.window.has_failures else None

    def find_ignored_source(self, route: str) -> int | None:
        """Return the client and path whose failures the route's counts ignore."""
        watched = self._watched.get(route)
        sources = watched.window.count_sources() if watched else Counter()
        return max(sources, key=sources.__getitem__, default=None)

    def _watch(self, route: str) -> _WatchedRoute:
        if route not in self._watched:
            self._watched[route] = _WatchedRoute(RequestWindow(time.monotonic()))
            self._has_work.set()
        return self._watched[route]

    async def run(self) -> None:
        while True:
            await self._has_work.wait()
            for route in [*self._watched]:
                with suppress(Unavailable):  # HAProxy is restarting
                    await self._poll(route)
            if self._watched:
                await asyncio.sleep(POLL_INTERVAL)
            else:
                self._has_work.clear()

    async def _poll(self, route: str) -> None:
        watched = self._watched.get(route)
        if watched is None:
            return
        succeeded = await self._read_new_successes(self._backends[route], watched)
        if succeeded is None:
            return

        now = time.monotonic()
        watched.window.advance(now, succeeded.total(), redirects=succeeded["hrsp_3xx"])
        if watched.window.failing_since is None:
            watched.suspected_at = None
        elif watched.suspected_at is None:
            watched.suspected_at = datetime.now(UTC)
        if not watched.window.has_failures and now > watched.watched_until:
            self._watched.pop(route, None)

    async def _read_new_successes(self, backend: str, watched: _WatchedRoute) -> Counter[str] | None:
        """Return the tasks' responses below 500 since the last call, or None on the first. The proxy's redirects are not included."""
        pid = self._processes.pid
        rows = await self._processes.runtime_api(pid).get_counters(SERVER_STATS, backend)
        totals = Counter({column: sum(int(row.get(column) or 0) for row in rows) for column in SUCCESS_COLUMNS})

        is_first_reading = not watched.pid
        previous = watched.successes if pid == watched.pid else Counter()  # a new process counts from zero
        watched.pid = pid
        watched.successes = totals
        return None if is_first_reading else totals - previous
