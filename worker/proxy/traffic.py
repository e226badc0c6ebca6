"""Measures the traffic that this node's proxy sends to each service."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from math import inf

from common.errors import Unavailable
from common.net.tcp_sockets import ESTABLISHED, read_own_connections
from common.protocol.wire import ServiceEndpoint
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS
from worker.proxy.sites import ProxySite


class ProxyTraffic:
    """Attributes HAProxy's counters and connections to services."""

    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._sites: Sequence[ProxySite] = ()
        self._endpoints: Sequence[ServiceEndpoint] = ()

    def set_services(self, sites: Sequence[ProxySite], endpoints: Sequence[ServiceEndpoint]) -> None:
        self._sites, self._endpoints = sites, endpoints

    async def server_counters(self) -> list[tuple[str, dict[str, str]]]:
        """Return HAProxy's per-server counters since its last start, each with its service's name."""
        if not self._processes.pid:
            return []
        rows = await self._processes.runtime_api(self._processes.pid).get_counters()
        names = {endpoint.service_id: endpoint.service_name for endpoint in self._endpoints}
        services = ((names.get(row["svname"].rpartition(".")[0], ""), row) for row in rows)
        return [(service, row) for service, row in services if service]

    async def idle_seconds(self, services: Iterable[str]) -> dict[str, float]:
        """Return the seconds since the last request for each service ID, or 0 if a request is active or waiting.

        The result is empty if HAProxy does not respond.
        """
        pid = self._processes.pid
        try:
            rows = await self._processes.runtime_api(pid).get_counters(BACKEND_STATS) if pid else []
        except Unavailable:
            return {}
        busy = await self._services_of_draining_processes()
        idle = {service: 0 if service in busy else inf for service in services}
        pools = {site.name: site.pools for site in self._sites}
        for row in rows:
            seconds = 0 if int(row["scur"]) else int(row["lastsess"] or -1)
            for pool in pools.get(row["pxname"], ()) if seconds >= 0 else ():
                if pool.service_id in idle:
                    idle[pool.service_id] = min(idle[pool.service_id], seconds)
        return idle

    async def _services_of_draining_processes(self) -> set[str]:
        """Return the IDs of the services to which replaced processes are still connected. Their runtime API is closed."""
        peers: set[str] = set()
        for pid in [*self._processes.draining]:
            connections = await asyncio.to_thread(read_own_connections, pid)
            peers.update(
                str(connection.remote_address) for connection in connections if connection.state == ESTABLISHED
            )
        return {
            endpoint.service_id
            for endpoint in (self._endpoints if peers else ())
            if any(backend.address in peers or backend.address6 in peers for backend in endpoint.backends)
        }
