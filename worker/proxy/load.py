"""Measures how much of the proxy's capacity is in use, and supplies the inputs of the rules in worker/proxy/capacity.py.

A replaced process has no runtime API. Its requests are saved just before the handover, and are assumed to end in proportion as it
closes descriptors.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec

from common.aio.timeouts import wait_event
from common.errors import Unavailable
from worker.network.kernel.conntrack import read_conntrack_limit
from worker.proxy import capacity
from worker.proxy.layout import BACKENDS_FILE, REPLACED_REQUESTS_FILE, SHARES_MAP
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS
from worker.proxy.sites import ProxySite

POLL_INTERVAL = 5.0  # seconds
_MAX_REPORTED_ROUTES = 100
# A route counts as at its share if it cannot grow by the first factor, and until it can grow by the second. Each change is stored.
_REPORT_GROWTH = 1.02
_RECOVERY_GROWTH = 1.1

RequestsByBackend = dict[str, int]


class ProxyLoad(NamedTuple):
    """Holds the `connections` in use in a node's proxy. Replaced processes can take them beyond `capacity`.

    `busiest_route` is the host and path with the most open requests. It may be empty while the proxy is less than half full.
    """

    connections: int
    capacity: int
    busiest_route: str = ""


class ProxyLoadMonitor:
    """Holds the latest `load`, which is None while no proxy responds, and the `routes_at_share`."""

    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._routes: dict[str, str] = {}  # by backend
        self._ratio = capacity.SHARED_RATIO
        self._trackable: int | None = None  # the open requests that fit into the connection tracking table
        self._handed_over: dict[int, RequestsByBackend] = {}  # by PID
        self._replaced: Counter[str] = Counter()  # the requests that remain of those, by backend
        self._sent: tuple[int, dict[str, int]] | None = None  # the map, with the PID that received it
        self._lock = asyncio.Lock()
        self._should_poll = asyncio.Event()
        self.load: ProxyLoad | None = None
        self.routes_at_share: list[str] = []

    async def adopt(self, *, has_dashboard: bool) -> None:
        """Continue with the routes and replaced processes of a previous daemon."""
        backends = self._processes.read_json_table(BACKENDS_FILE)
        self._set_routes({backend: route for route, backend in backends.items()}, has_dashboard=has_dashboard)
        with suppress(msgspec.DecodeError):
            saved = self._processes.read_file(REPLACED_REQUESTS_FILE)
            self._handed_over = msgspec.json.decode(saved, type=dict[int, RequestsByBackend])
        await self._count_replaced_requests()

    async def set_sites(self, sites: Iterable[ProxySite], *, has_dashboard: bool) -> None:
        """Apply the routes. Call this before starting a process, which needs the map's file."""
        self._set_routes({site.name: site.route.host_path for site in sites}, has_dashboard=has_dashboard)
        await self._publish_shares()

    def _set_routes(self, routes: dict[str, str], *, has_dashboard: bool) -> None:
        self._routes = routes
        is_shared = len(routes) > 1 or has_dashboard
        self._ratio = capacity.SHARED_RATIO if is_shared else capacity.LONE_RATIO

    async def save_before_handover(self) -> None:
        pid = self._processes.pid
        if not pid:
            return
        with suppress(Unavailable, OSError):  # the handover matters more
            requests = await self._read_requests(pid)
            remaining = {each: saved for each, saved in self._handed_over.items() if each in self._processes.draining}
            self._handed_over = remaining | {pid: requests}
            self._processes.write_files({REPLACED_REQUESTS_FILE: msgspec.json.encode(self._handed_over)})

    def poll_soon(self) -> None:
        self._should_poll.set()

    async def run(self) -> None:
        while True:
            await wait_event(POLL_INTERVAL, self._should_poll)
            self._should_poll.clear()
            await self.poll()

    async def poll(self) -> None:
        if not self._processes.pid:
            self.load = None
            self.routes_at_share = []
            return

        await self._count_replaced_requests()
        if self._processes.pid:
            await self._publish_shares()
        try:
            await self._measure(self._processes.pid)
        except Unavailable:
            self.load = None

    async def _measure(self, pid: int) -> None:
        info = await self._processes.runtime_api(pid).get_info()
        connections = int(info["CurrConns"])
        max_connections = int(info["Maxconn"])
        max_requests = min(max_connections, self._trackable or max_connections)
        replaced = self._replaced.total()

        # Listing thousands of backends is expensive. Each open request is one of HAProxy's tasks.
        may_be_half_full = 2 * (max(connections, int(info["Tasks"])) + replaced) >= max_requests
        active = await self._read_requests(pid) if may_be_half_full else {}
        held = Counter(active) + self._replaced
        busiest_first = [backend for backend, _ in held.most_common() if backend in self._routes]

        busiest = self._routes[busiest_first[0]] if may_be_half_full and busiest_first else ""
        by_connections = ProxyLoad(connections=connections + replaced, capacity=max_connections, busiest_route=busiest)
        by_requests = ProxyLoad(connections=held.total(), capacity=max_requests, busiest_route=busiest)
        self.load = max(by_connections, by_requests, key=lambda load: load.connections / load.capacity)

        at_share = []
        for backend in busiest_first[:_MAX_REPORTED_ROUTES]:
            free = min(max_connections - connections, max_requests - active.get(backend, 0))
            if self._is_at_share(backend, held[backend], free):
                at_share.append(self._routes[backend])
        self.routes_at_share = sorted(at_share)

    def _is_at_share(self, backend: str, held: int, free: int) -> bool:
        growth = _RECOVERY_GROWTH if self._routes[backend] in self.routes_at_share else _REPORT_GROWTH
        grown = held * growth
        needed = self._replaced[backend] + (grown - held) + grown / self._ratio
        return held >= capacity.GUARANTEED_REQUESTS and needed > free

    async def _read_requests(self, pid: int) -> RequestsByBackend:
        """Return the open requests of the routes that have any."""
        rows = await self._processes.runtime_api(pid).get_counters(BACKEND_STATS)
        return {row["pxname"]: int(row["scur"]) for row in rows if row["pxname"] in self._routes and int(row["scur"])}

    async def _count_replaced_requests(self) -> None:
        replaced: Counter[str] = Counter()
        for pid in [*self._processes.draining]:
            if requests := self._handed_over.get(pid):
                descriptors = await asyncio.to_thread(_count_descriptors, pid)
                replaced += _scale_down(requests, descriptors // capacity.DESCRIPTORS_PER_CONNECTION)
        self._replaced = replaced

    async def _publish_shares(self) -> None:
        """Pass the map to the active process and to its successors. The next poll repeats a failed attempt."""
        async with self._lock:
            pid = self._processes.pid
            self._trackable = capacity.count_trackable_requests(read_conntrack_limit())
            shares = capacity.build_shares_map(self._ratio, self._trackable, self._replaced)
            entries = [f"{key} {value}" for key, value in shares.items()]
            self._processes.write_files({SHARES_MAP: "".join(f"{entry}\n" for entry in entries).encode()})
            if not pid or self._sent == (pid, shares):
                return

            commands = [f"clear map {SHARES_MAP}", *(f"add map {SHARES_MAP} {entry}" for entry in entries)]
            with suppress(Unavailable):
                await self._processes.runtime_api(pid).run_commands(commands)
                self._sent = (pid, shares)


def _count_descriptors(pid: int) -> int:
    try:
        return len(os.listdir(f"/proc/{pid}/fd"))
    except OSError:  # the process has exited
        return 0


def _scale_down(requests: Mapping[str, int], limit: int) -> Counter[str]:
    """Return the requests, reduced in proportion so that they total at most `limit`."""
    total = sum(requests.values())
    remaining = min(total, limit)
    return Counter({backend: count * remaining // total for backend, count in requests.items()})
