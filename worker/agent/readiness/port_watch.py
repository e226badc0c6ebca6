"""Reports the published and routed TCP ports on which a running task does not listen.

The report never affects the task's state; worker/agent/readiness/readiness.py decides when a task is ready. A task is no longer checked
once all of its ports are open, so a correct service causes no extra status update.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from common.model import Task
from common.model.task import ClosedPorts
from common.net.tcp_sockets import TcpSocket
from common.protocol.wire import ServiceEndpoint
from common.text.listening_ports import MAX_LISTED_PORTS

CHECK_INTERVAL = 1.0  # seconds
FREQUENT_CHECKS = 60  # after this many, the application is no longer assumed to be starting
SLOW_CHECK_ROUNDS = 10  # rounds between the later checks


def published_target_ports(task: Task, endpoints: Mapping[str, ServiceEndpoint]) -> set[int]:
    """Return the container's side of the task's published TCP ports."""
    ports = [*task.endpoint_ports]
    for attachment in task.networks_attachments:
        if endpoint := endpoints.get(f"{task.service_id}/{attachment.network_id}"):
            ports += endpoint.ports
    return {port.target_port for port in ports if port.protocol == "tcp"}


def find_closed_ports(expected: Collection[int], listeners: Iterable[TcpSocket]) -> ClosedPorts | None:
    """Compare a container's listening sockets with its expected ports. Return None if all of those accept connections."""
    reachable = set[int]()
    loopback = set[int]()
    for listener in listeners:
        ports = loopback if listener.local_address.is_loopback else reachable
        ports.add(listener.local_port)

    closed = set(expected) - reachable
    if not closed:
        return None
    return ClosedPorts(
        ports=sorted(closed)[:MAX_LISTED_PORTS],
        loopback=sorted(closed & loopback)[:MAX_LISTED_PORTS],
        listening=sorted(reachable)[:MAX_LISTED_PORTS],
    )


@dataclass
class _WatchedTask:
    expected: Collection[int]
    rounds: int = 0
    is_open: bool = False
    closed: ClosedPorts | None = None


class PortWatcher:
    """Checks tasks in rounds, and is idle while all ports are open.

    `expected_ports` returns the ports of the running tasks, by task ID. `report` may be called repeatedly with the same result.
    """

    def __init__(
        self,
        expected_ports: Callable[[], Mapping[str, Collection[int]]],
        list_listeners: Callable[[str], Awaitable[Sequence[TcpSocket]]],
        report: Callable[[str, ClosedPorts | None], None],
        forward_bound_ports: Callable[[str, Collection[int], Sequence[TcpSocket]], Awaitable[bool]],
    ) -> None:
        self._forward_bound_ports = forward_bound_ports
        self._expected_ports = expected_ports
        self._list_listeners = list_listeners
        self._report = report
        self._tasks: dict[str, _WatchedTask] = {}
        self._tasks_changed = asyncio.Event()

    def wake(self) -> None:
        self._tasks_changed.set()

    async def run(self) -> None:
        while True:
            if all(watched.is_open for watched in self._tasks.values()):
                await self._tasks_changed.wait()
            await asyncio.sleep(CHECK_INTERVAL)

            self._tasks_changed.clear()
            self._track_running_tasks()
            for task_id, watched in self._tasks.items():
                if not watched.is_open:
                    await self._check(task_id, watched)

    def _track_running_tasks(self) -> None:
        previous = self._tasks
        self._tasks = {}
        for task_id, expected in self._expected_ports().items():
            watched = previous.get(task_id)
            if watched is not None and watched.expected == expected:
                self._tasks[task_id] = watched
            elif watched is not None or expected:
                self._tasks[task_id] = _WatchedTask(expected)

    async def _check(self, task_id: str, watched: _WatchedTask) -> None:
        watched.rounds += 1
        if watched.rounds <= FREQUENT_CHECKS or watched.rounds % SLOW_CHECK_ROUNDS == 0:
            with suppress(OSError):  # the next round tries again
                listeners = await self._list_listeners(task_id)
                is_forwarded = await self._forward_bound_ports(task_id, watched.expected, listeners)
                watched.closed = find_closed_ports(watched.expected, listeners)
                # A forwarded port stays watched, because a restarted container has lost the rule.
                watched.is_open = watched.closed is None and not is_forwarded

        if watched.is_open or watched.rounds > 1:  # in its first round, the task may have started a moment ago
            self._report(task_id, watched.closed)
