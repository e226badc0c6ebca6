"""Reports the ports on which each `shoal up` task listens, and the services that it has looked up.

Managers derive from this which services are backends, and when a dependency has started. Lookups are in memory and are checked in
every round. Reading sockets is expensive, so that becomes less frequent as a task gets older.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from msgspec.structs import replace

from common.model.task import NetworkUse
from common.protocol.wire import ServiceEndpoint
from worker.agent.base import TaskContainerHost

CHECK_INTERVAL = 0.5  # seconds
MAX_ROUNDS_BETWEEN_SCANS = 240
MAX_SCANS_PER_ROUND = 8
MAX_REPORTED_ITEMS = 64


def merge_network_use(known: NetworkUse, ports: Collection[int], upstreams: Iterable[str], now: datetime) -> NetworkUse:
    """Add an observation. A container without ports may just have exited, so it keeps the earlier ones."""
    listed = tuple(sorted(ports)[:MAX_REPORTED_ITEMS])
    if len(listed) > len(known.ports):
        known = replace(known, listening_since=now)
    all_upstreams = sorted({*known.upstreams, *upstreams})[:MAX_REPORTED_ITEMS]
    return replace(known, ports=listed or known.ports, upstreams=tuple(all_upstreams))


@dataclass
class _WatchedTask:
    age: int = 0  # in rounds
    rounds_until_scan: int = 0
    vips: Collection[str] = ()


class NetworkUseWatcher:
    """Checks the tasks that `list_tasks` returns, and is idle while there are none. `report` receives ports and service IDs."""

    def __init__(
        self,
        host: TaskContainerHost,
        list_tasks: Callable[[], Iterable[str]],
        list_endpoints: Callable[[], Iterable[ServiceEndpoint]],
        report: Callable[[str, Collection[int], Collection[str]], None],
    ) -> None:
        self._host = host
        self._list_tasks = list_tasks
        self._list_endpoints = list_endpoints
        self._report = report
        self._tasks: dict[str, _WatchedTask] = {}
        self._tasks_changed = asyncio.Event()

    def wake(self) -> None:
        self._tasks_changed.set()

    async def run(self) -> None:
        while True:
            if not self._tasks:
                await self._tasks_changed.wait()
            await asyncio.sleep(CHECK_INTERVAL)

            if self._tasks_changed.is_set():
                self._tasks_changed.clear()
                self._tasks = {id: self._tasks.get(id) or _WatchedTask() for id in self._list_tasks()}
            for task_id, watched in self._tasks.items():
                watched.age += 1
                watched.rounds_until_scan -= 1
                self._check_lookups(task_id, watched)
            for task_id in self._select_due_scans():
                await self._scan_ports(task_id, self._tasks[task_id])

    def _check_lookups(self, task_id: str, watched: _WatchedTask) -> None:
        vips = self._host.list_resolved_vips(task_id)
        if vips != watched.vips:
            watched.vips = vips
            self._report(task_id, (), {each.service_id for each in self._list_endpoints() if each.vip in vips})

    def _select_due_scans(self) -> list[str]:
        due = [id for id, watched in self._tasks.items() if watched.rounds_until_scan <= 0]
        return sorted(due, key=lambda id: self._tasks[id].rounds_until_scan)[:MAX_SCANS_PER_ROUND]

    async def _scan_ports(self, task_id: str, watched: _WatchedTask) -> None:
        watched.rounds_until_scan = min(watched.age // 10, MAX_ROUNDS_BETWEEN_SCANS)
        with suppress(OSError):  # the next scan tries again
            listeners = await self._host.list_tcp_sockets(task_id, listening=True)
            self._report(task_id, {each.local_port for each in listeners if not each.local_address.is_loopback}, ())
