"""Counts the responses of each task of a service, but only while the leader polls it (manager/controllers/requests/updates.py).

Successes come from HAProxy's server counters. Failures come from its log, because those counters omit a task that sends no response.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from common.errors import Unavailable
from common.protocol.wire import ResponseCounts, ServiceResponses
from common.text.addresses import split_address
from worker.proxy.failures.monitor import SUCCESS_COLUMNS, RequestFailureMonitor
from worker.proxy.failures.window import identify_source
from worker.proxy.log_records import RequestRecord
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import SERVER_STATS
from worker.proxy.sites import ProxySite

_WATCH_TIME = 30.0  # seconds for which a service is counted after the leader has polled it
_MAX_UNDATED_SUCCESSES = 5  # per route; they may be old, so they must not outweigh another node's recent failures


class _ServerReading(NamedTuple):
    """Holds the counters of one server slot, which include the responses of its earlier tasks."""

    route: str
    task_id: str
    is_serving: bool
    succeeded: int
    failed: int


@dataclass
class _Period:
    """Holds one service's state since the leader's last poll, which read `servers` from the process `pid`."""

    pid: int
    servers: Mapping[tuple[str, str], _ServerReading]  # by backend and server
    expires_at: float
    ignored_sources: Mapping[str, int | None]  # by route: a client and path that already failed before the first poll
    failed_tasks: Counter[str] = field(default_factory=Counter)
    failed_routes: Counter[str] = field(default_factory=Counter)


class TaskResponseCounter:
    def __init__(self, processes: HAProxyProcesses, failures: RequestFailureMonitor) -> None:
        self._processes = processes
        self._failures = failures
        self._routes: dict[str, dict[str, str]] = {}  # by service ID and backend
        self._task_ids: Mapping[str, str] = {}  # by IP address
        self._periods: dict[str, _Period] = {}  # by service ID
        self._last_failed_tasks: dict[str, str] = {}  # by route

    def set_sites(self, sites: Iterable[ProxySite], task_ids: Mapping[str, str]) -> None:
        self._task_ids = task_ids
        self._routes = {}
        for site in sites:
            for pool in site.pools:
                self._routes.setdefault(pool.service_id, {})[site.name] = site.route.host_path

        routes = {route for each in self._routes.values() for route in each.values()}
        self._last_failed_tasks = {route: id for route, id in self._last_failed_tasks.items() if route in routes}

        now = time.monotonic()
        self._periods = {id: period for id, period in self._periods.items() if now < period.expires_at}

    def observe(self, record: RequestRecord) -> None:
        """Count the request if its task failed it. A replaced process is ignored, because its successes cannot be read."""
        if record.is_draining or not record.is_task_failure:
            return
        route = self._routes.get(record.service_id, {}).get(record.backend)
        task_id = self._task_ids.get(record.task_address)
        if not (route and task_id):
            return

        self._last_failed_tasks[route] = task_id
        period = self._periods.get(record.service_id)
        if period is None or time.monotonic() >= period.expires_at:
            return
        if identify_source(record.visitor, record.path) != period.ignored_sources.get(route):
            period.failed_tasks[task_id] += 1
            period.failed_routes[route] += 1

    async def take_counts(self, service_ids: Iterable[str]) -> dict[str, ServiceResponses]:
        """Return each service's responses since the last call. The first call starts counting, and so does the first after a reload."""
        counts = {}
        for service_id in service_ids:
            if self._processes.pid and service_id in self._routes:
                with suppress(Unavailable):  # HAProxy is restarting
                    counts[service_id] = await self._take_service_counts(service_id)
        return counts

    async def _take_service_counts(self, service_id: str) -> ServiceResponses:
        pid = self._processes.pid
        servers = await self._read_servers(pid, service_id)
        now = time.monotonic()
        period = self._periods.get(service_id)
        if period and now < period.expires_at:
            ignored = period.ignored_sources
        else:
            ignored = {
                route: self._failures.find_ignored_source(route) for route in self._routes.get(service_id, {}).values()
            }
        self._periods[service_id] = _Period(pid, servers, now + _WATCH_TIME, ignored)

        earlier = self._summarize_earlier_responses([each for each in servers.values() if each.is_serving])
        if period is None or period.pid != pid or now >= period.expires_at:
            return ServiceResponses(earlier=earlier)

        succeeded: Counter[str] = Counter()
        for key, server in servers.items():
            before = period.servers[key].succeeded if key in period.servers else 0
            if server.task_id and server.succeeded > before:
                succeeded[server.task_id] += server.succeeded - before
        tasks = {
            id: ResponseCounts(succeeded=succeeded[id], failed=period.failed_tasks[id])
            for id in succeeded.keys() | period.failed_tasks.keys()
        }
        return ServiceResponses(tasks=tasks, failed_routes=dict(period.failed_routes), earlier=earlier)

    async def _read_servers(self, pid: int, service_id: str) -> dict[tuple[str, str], _ServerReading]:
        servers = {}
        for backend, route in self._routes.get(service_id, {}).items():
            for row in await self._processes.runtime_api(pid).get_counters(SERVER_STATS, backend):
                if (row.get("svname") or "").rpartition(".")[0] != service_id:
                    continue
                address, _ = split_address(row["addr"])
                servers[backend, row["svname"]] = _ServerReading(
                    route=route,
                    task_id=self._task_ids.get(address, ""),
                    is_serving=not row["status"].startswith("MAINT"),
                    succeeded=sum(int(row[column] or 0) for column in SUCCESS_COLUMNS),
                    failed=int(row["hrsp_5xx"] or 0),
                )
        return servers

    def _summarize_earlier_responses(self, servers: Sequence[_ServerReading]) -> ResponseCounts:
        """Return the recent requests of routes that had failures, and a few successes for each other route that has worked.

        Failures are ignored if their last task no longer serves, as after a rollback: they would excuse the next bad release.
        """
        serving = {server.task_id for server in servers}
        balances: Counter[str] = Counter()
        for server in servers:
            balances[server.route] += server.succeeded - server.failed if server.task_id else 0

        summary = ResponseCounts()
        for route, balance in balances.items():
            recent = self._failures.count_if_failed(route)
            if recent and self._last_failed_tasks.get(route) in serving:
                summary += ResponseCounts(succeeded=recent.succeeded, failed=recent.failed + recent.ignored)
            elif balance > 0:
                summary += ResponseCounts(succeeded=min(balance, _MAX_UNDATED_SUCCESSES))
        return summary
