"""Takes unreachable tasks out of load balancing while no manager can do so.

The filter sits between the assignments and the components that route traffic, and marks a task as a manager marks one on a node
that is down. A service of which no task responds is left alone: its clients have nowhere else to go, and it may just ignore pings.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence

import structlog
from msgspec.structs import replace

from common.aio.timeouts import sleep_aligned
from common.protocol.wire import Assignments, ServiceEndpoint
from worker.agent.base import AssignmentConsumer
from worker.agent.session.assignment_processor import notify_consumers
from worker.network.liveness.losses import TaskAddress

POLL_INTERVAL = 1.0  # seconds
HANDOVER_DELAY = 15.0  # seconds that a manager gets, after its return, to mark nodes as down
MAX_PROBED_TASKS = 1000  # per round

log = structlog.get_logger()


class UnreachableBackendFilter:
    def __init__(
        self,
        consumers: Sequence[AssignmentConsumer],
        has_manager: Callable[[], bool],
        find_unreachable: Callable[[set[TaskAddress]], Awaitable[set[TaskAddress]]],
    ) -> None:
        self._consumers = consumers
        self._has_manager = has_manager
        self._find_unreachable = find_unreachable
        self._assignments = Assignments()
        self._confirmed = False
        self._assignments_changed = asyncio.Event()
        self._unreachable: set[TaskAddress] = set()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments
        self._confirmed = confirmed
        self._assignments_changed.set()
        if self._unreachable:
            self._unreachable &= _balanced_tasks(assignments)  # a new task may get one of the other addresses
        self._publish()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        handover_at = loop.time()
        while True:
            while not any(len(endpoint.backends) > 1 for endpoint in self._assignments.endpoints.values()):
                self._assignments_changed.clear()
                await self._assignments_changed.wait()

            await sleep_aligned(POLL_INTERVAL)
            if not self._has_manager():
                await self._probe(_balanced_tasks(self._assignments))
                handover_at = loop.time() + HANDOVER_DELAY
            elif self._unreachable and loop.time() < handover_at:
                await self._probe(self._unreachable)
            else:
                self._set_unreachable(set())

    async def _probe(self, tasks: set[TaskAddress]) -> None:
        sample = set(random.sample(list(tasks), min(len(tasks), MAX_PROBED_TASKS)))
        silent = await self._find_unreachable(sample)
        self._set_unreachable((self._unreachable - sample) | silent)

    def _set_unreachable(self, tasks: set[TaskAddress]) -> None:
        if tasks != self._unreachable:
            log.info("reachability of tasks changed", unreachable_addresses=len(tasks))
            self._unreachable = tasks
            self._publish()

    def _publish(self) -> None:
        assignments = _mark_unreachable(self._assignments, self._unreachable)
        notify_consumers(self._consumers, assignments, confirmed=self._confirmed)


def _ready_tasks(endpoint: ServiceEndpoint) -> set[TaskAddress]:
    return {TaskAddress(endpoint.network_id, b.address) for b in endpoint.backends if b.ready and b.address}


def _balanced_tasks(assignments: Assignments) -> set[TaskAddress]:
    """Return the ready tasks of the services that have several."""
    services = map(_ready_tasks, assignments.endpoints.values())
    return {task for tasks in services if len(tasks) > 1 for task in tasks}


def _mark_unreachable(assignments: Assignments, unreachable: set[TaskAddress]) -> Assignments:
    if not unreachable:
        return assignments

    endpoints = dict(assignments.endpoints)
    peers = dict(assignments.peers)
    for id, endpoint in assignments.endpoints.items():
        if _ready_tasks(endpoint) <= unreachable:
            continue
        backends = list(endpoint.backends)
        for index, backend in enumerate(endpoint.backends):
            if TaskAddress(endpoint.network_id, backend.address) in unreachable:
                backends[index] = replace(backend, ready=False, started=False)
                peer_id = f"{endpoint.network_id}/{backend.task_id}"
                if peer_id in peers:
                    peers[peer_id] = replace(peers[peer_id], is_down=True)
        endpoints[id] = replace(endpoint, backends=backends)
    return replace(assignments, endpoints=endpoints, peers=peers)
