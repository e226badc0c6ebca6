"""Reports the ports and Unix sockets on which each `shoal up` task listens.

Managers record them for the task's replacement, and derive when a dependency has started. Reading sockets is expensive, so it becomes
less frequent as a task gets older.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.model.task import UNIX_SOCKET_PORT, NetworkUse
from worker.agent.base import TaskContainerHost

CHECK_INTERVAL = 0.5  # seconds
MAX_ROUNDS_BETWEEN_SCANS = 240
MAX_SCANS_PER_ROUND = 8
MAX_REPORTED_ITEMS = 64
STARTUP_ROUNDS = 180  # after these, a busy task is assumed to be serving


class NetworkObservation(NamedTuple):
    """Holds the result of a scan. The fields are those of `NetworkUse`."""

    ports: Collection[int] = ()
    socket_mounts: tuple[str, ...] = ()
    is_starting: bool = False

    @property
    def listening_ports(self) -> Collection[int]:
        return (UNIX_SOCKET_PORT, *self.ports) if self.socket_mounts else self.ports


def merge_network_use(known: NetworkUse, seen: NetworkObservation, now: datetime) -> NetworkUse:
    """Add an observation. A container without ports may just have exited, so it keeps the earlier ones."""
    ports = tuple(sorted(seen.ports)[:MAX_REPORTED_ITEMS])
    if seen.is_starting:
        known = replace(known, listening_since=None)
    elif len(ports) > len(known.ports) or (ports and known.listening_since is None):
        known = replace(known, listening_since=now)

    if ports or seen.socket_mounts:
        known = replace(known, ports=ports, socket_mounts=seen.socket_mounts)
    return known


@dataclass
class _WatchedTask:
    age: int = 0  # in rounds
    rounds_until_scan: int = 0
    was_busy: bool = True


class NetworkUseWatcher:
    """Checks the tasks that `list_tasks` returns, and is idle while there are none."""

    def __init__(
        self,
        host: TaskContainerHost,
        list_tasks: Callable[[], Iterable[str]],
        report: Callable[[str, NetworkObservation], None],
    ) -> None:
        self._host = host
        self._list_tasks = list_tasks
        self._report = report
        self._tasks: dict[str, _WatchedTask] = {}
        self._tasks_changed = asyncio.Event()

    def wake(self) -> None:
        self._tasks_changed.set()

    async def run(self) -> None:
        while True:
            if not self._tasks:
                await self._tasks_changed.wait()
            rounds = await self._skip_idle_rounds() + 1
            await asyncio.sleep(CHECK_INTERVAL)

            if self._tasks_changed.is_set():
                self._tasks_changed.clear()
                self._tasks = {id: self._tasks.get(id) or _WatchedTask() for id in self._list_tasks()}
            for watched in self._tasks.values():
                watched.age += rounds
                watched.rounds_until_scan -= rounds
            for task_id in self._select_due_scans():
                await self._scan_ports(task_id, self._tasks[task_id])

    async def _skip_idle_rounds(self) -> int:
        """Sleep through the rounds in which no scan is due, unless the tasks change. Return their number."""
        idle = min((watched.rounds_until_scan - 1 for watched in self._tasks.values()), default=0)
        if idle <= 0:
            return 0
        clock = asyncio.get_running_loop().time
        started_at = clock()
        await wait_event(idle * CHECK_INTERVAL, self._tasks_changed)
        return min(idle, round((clock() - started_at) / CHECK_INTERVAL))

    def _select_due_scans(self) -> list[str]:
        due = [id for id, watched in self._tasks.items() if watched.rounds_until_scan <= 0]
        return sorted(due, key=lambda id: self._tasks[id].rounds_until_scan)[:MAX_SCANS_PER_ROUND]

    async def _scan_ports(self, task_id: str, watched: _WatchedTask) -> None:
        watched.rounds_until_scan = min(watched.age // 10, MAX_ROUNDS_BETWEEN_SCANS)
        with suppress(OSError):  # the next scan tries again
            self._report(task_id, await self._observe(task_id, watched))

    async def _observe(self, task_id: str, watched: _WatchedTask) -> NetworkObservation:
        listeners = await self._host.list_tcp_sockets(task_id, listening=True)
        ports = {each.local_port for each in listeners if not each.local_address.is_loopback}
        socket_mounts = await self._host.list_socket_mounts(task_id)
        if not ports and not socket_mounts:
            return NetworkObservation()

        if watched.age >= STARTUP_ROUNDS:  # it has started and listens, so nothing waits for a scan
            watched.rounds_until_scan = MAX_ROUNDS_BETWEEN_SCANS

        is_busy = watched.age < STARTUP_ROUNDS and await self._host.is_busy(task_id)
        is_starting = is_busy and watched.was_busy  # one busy moment may be a query
        watched.was_busy = is_busy
        return NetworkObservation(ports, socket_mounts, is_starting)
