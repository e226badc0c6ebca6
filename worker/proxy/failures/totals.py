"""Counts each route's responses since a release, by comparing HAProxy's counters with an earlier reading. It never polls."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from common.errors import Unavailable
from common.protocol.wire import ReleaseMark, RequestTotals
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS, HAProxyClient
from worker.proxy.sites import ProxySite

_RESPONSE_COLUMNS = ("hrsp_1xx", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")


class _Reading(NamedTuple):
    release: ReleaseMark
    pid: int
    at: float
    total: int = 0
    failed: int = 0


class ReleaseRequestCounter:
    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._backends: dict[str, str] = {}  # by route
        self._baselines: dict[str, _Reading] = {}  # by route

    def set_sites(self, sites: Iterable[ProxySite]) -> None:
        backends = {site.route.host_path: site.name for site in sites}
        for route, _ in self._backends.items() - backends.items():
            self._baselines.pop(route, None)
        self._backends = backends

    async def count(self, releases: Mapping[str, ReleaseMark]) -> dict[str, RequestTotals]:
        """Return the totals by route, or none if HAProxy does not respond. A later mark than a route's last one restarts its count."""
        pid = self._processes.pid
        if not pid:
            return {}
        try:
            client = self._processes.runtime_api(pid)
            uptime = await _read_uptime(client)
            rows = {row["pxname"]: row for row in await client.get_counters(BACKEND_STATS)}
        except Unavailable:
            return {}

        totals = {}
        for route, release in releases.items():
            if row := rows.get(self._backends.get(route, "")):
                total = sum(int(row.get(column) or 0) for column in _RESPONSE_COLUMNS)
                reading = _Reading(release, pid, time.monotonic(), total, int(row.get("hrsp_5xx") or 0))
                totals[route] = self._compare(route, reading, uptime)
        return totals

    def _compare(self, route: str, reading: _Reading, uptime: float) -> RequestTotals:
        baseline = self._baselines.get(route)
        if baseline is None or reading.release > baseline.release:
            baseline = reading
        elif baseline.pid != reading.pid:  # a new process counts from zero
            baseline = _Reading(baseline.release, reading.pid, reading.at - uptime)
        self._baselines[route] = baseline

        return RequestTotals(
            total=max(0, reading.total - baseline.total),
            failed=max(0, reading.failed - baseline.failed),
            seconds=reading.at - baseline.at,
        )


async def _read_uptime(client: HAProxyClient) -> int:
    match = re.search(r"^Uptime_sec: (\d+)", await client.request("show info"), re.MULTILINE)
    if match is None:
        raise Unavailable("HAProxy has exited")
    return int(match[1])
