"""Turns HAProxy's counters, which start from zero in each process, into each route's requests per interval."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

import msgspec

from common.errors import Unavailable
from common.protocol.wire import USAGE_INTERVAL, ReleaseMark, RequestTotals, RouteHistory, RouteSample
from common.web.request_history import add_route_samples
from worker.proxy.failures.totals import ReleaseRequestCounter
from worker.proxy.history import latency
from worker.proxy.layout import BACKENDS_FILE, REQUEST_COUNTERS_FILE
from worker.proxy.log_records import RequestRecord
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS
from worker.proxy.sites import ProxySite

_RESPONSE_COLUMNS = ("hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")


class CounterState(msgspec.Struct):
    """Holds the last reading of the process `pid` by backend, so that the next daemon counts no request twice."""

    pid: int = 0
    reading: dict[str, RouteSample] = {}
    unreported: RouteHistory = {}


class RouteRequestCounters:
    """Counts requests across reloads and daemon restarts. Call `checkpoint` just before a process is replaced."""

    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._routes = {backend: route for route, backend in processes.read_json_table(BACKENDS_FILE).items()}
        self._in_maintenance: set[str] = set()  # backends
        self._removed_routes: dict[str, str] = {}  # by backend, until their last requests are collected
        self._state = CounterState()
        self._collected_at = time.time()
        self._releases = ReleaseRequestCounter()
        self._lock = asyncio.Lock()

    async def adopt(self) -> None:
        try:
            self._state = msgspec.json.decode(self._processes.read_file(REQUEST_COUNTERS_FILE), type=CounterState)
        except msgspec.DecodeError:  # an earlier release started the process, so the times of its requests are unknown
            await self.collect()
            self._state.unreported.clear()

    def set_sites(self, sites: Collection[ProxySite]) -> None:
        self._in_maintenance = {site.name for site in sites if site.route.maintenance}
        routes = {site.name: site.route.host_path for site in sites}
        removed = dict(self._routes.items() - routes.items())
        self._releases.forget(removed.values())
        self._removed_routes |= removed
        self._routes = routes

    def observe(self, record: RequestRecord) -> None:
        """Count what the counters lack: the latency and minute of a failed request, and every response of a replaced process."""
        route = self._routes.get(record.backend)
        is_untimed = record.has_failed or record.was_abandoned
        is_uncounted = record.is_draining and (is_untimed or record.is_response_start)
        if route is None or not (is_untimed or is_uncounted):
            return

        is_unplanned = record.has_failed and not record.found_no_task and record.backend not in self._in_maintenance
        minute = int(record.finished_at) % USAGE_INTERVAL // 60
        sample = RouteSample(
            total=int(is_uncounted),
            failed=int(is_uncounted and record.has_failed),
            latencies={latency.find_upper_bound(record.seconds): 1},
            failures_by_minute={minute: 1} if is_unplanned else {},
        )
        self._add(record.finished_at, {route: sample})

    async def run(self) -> None:
        try:
            while True:
                await asyncio.sleep(USAGE_INTERVAL - time.time() % USAGE_INTERVAL)
                await self.collect()
        finally:
            if self._processes.pid:
                self._save()

    async def checkpoint(self) -> None:
        await self.collect()
        self._save()

    def take_unreported(self) -> RouteHistory:
        history = self._state.unreported
        self._state.unreported = {}
        if history and self._processes.pid:
            self._save()
        return history

    async def read_unreported(self, route: str) -> RouteHistory:
        await self.collect()
        return {at: {route: samples[route]} for at, samples in self._state.unreported.items() if route in samples}

    async def count_since(self, releases: Mapping[str, ReleaseMark]) -> dict[str, RequestTotals]:
        """Return the totals of the routes that this node serves. A later mark than a route's last one restarts its count."""
        is_current = await self.collect()
        totals = self._releases.count(releases, time.monotonic())
        if not is_current:
            return {}
        return {route: totals[route] for route in self._routes.values() if route in totals}

    async def collect(self) -> bool:
        """Add the active process's requests since the last call. Return whether it has responded."""
        async with self._lock:
            since = self._collected_at
            self._collected_at = time.time()
            pid = self._processes.pid
            reading = await self._read_counters(pid) if pid else {}
            if not reading or pid != self._processes.pid:  # a replaced process empties its tables
                return False

            before = self._state.reading if pid == self._state.pid else {}
            routes = self._removed_routes | self._routes
            for backend in reading.keys() & routes.keys():
                previous = before.get(backend, RouteSample())
                if reading[backend] != previous:
                    self._add(since, {routes[backend]: _subtract_reading(reading[backend], previous)})

            self._state.pid = pid
            self._state.reading = reading
            self._removed_routes.clear()
            return True

    async def _read_counters(self, pid: int) -> dict[str, RouteSample]:
        client = self._processes.runtime_api(pid)
        try:
            table = await client.request(f"show table {latency.TABLE_NAME}")
            rows = await client.get_counters(BACKEND_STATS)
        except Unavailable:
            return {}
        return await asyncio.to_thread(_parse_reading, rows, table)

    def _add(self, at: float, samples: Mapping[str, RouteSample]) -> None:
        interval = int(at) // USAGE_INTERVAL * USAGE_INTERVAL
        add_route_samples(self._state.unreported.setdefault(interval, {}), samples)
        self._releases.add(samples)

    def _save(self) -> None:
        with suppress(OSError):  # statistics must not fail a reload
            self._processes.write_files({REQUEST_COUNTERS_FILE: msgspec.json.encode(self._state)})


def _parse_reading(rows: Iterable[Mapping[str, str]], table: str) -> dict[str, RouteSample]:
    histograms = latency.parse_histograms(table)
    return {
        row["pxname"]: RouteSample(
            total=sum(int(row[column] or 0) for column in _RESPONSE_COLUMNS),
            failed=int(row["hrsp_5xx"]),
            latencies=histograms.get(int(row["iid"]), {}),
        )
        for row in rows
        if row.get("hrsp_5xx")  # empty for TLS passthrough
    }


def _subtract_reading(after: RouteSample, before: RouteSample) -> RouteSample:
    """Return the increase. A counter that has wrapped around or was cleared adds nothing."""
    increases = {bound: count - before.latencies.get(bound, 0) for bound, count in after.latencies.items()}
    return RouteSample(
        total=max(0, after.total - before.total),
        failed=max(0, after.failed - before.failed),
        latencies={bound: count for bound, count in increases.items() if count > 0},
    )
