"""Decides whether load balancers should send requests to this node (worker/proxy/health.py).

The state of a site is irrelevant while the node can reach the cluster: if a crash failed the check, it would do so on every node,
and take the other sites down too.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

from common.model import TaskState
from common.protocol.wire import Assignments, ServiceEndpoint
from common.text.addresses import join_host_port
from worker.agent.connection import CurrentConnection
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.network.liveness.losses import TaskAddress
from worker.proxy.health import NodeHealth, ProxyHealth
from worker.storage.fencing.isolation import is_host_reachable

POLL_INTERVAL = 2.0  # seconds
MAX_PROBES = 10  # concurrent, to randomly chosen tasks or nodes
HANDSHAKE_ATTEMPTS = 3

T = TypeVar("T")


class NodeHealthMonitor:
    def __init__(
        self,
        health: ProxyHealth,
        node_id: Callable[[], str],
        current: CurrentConnection,
        list_containers: Callable[[], Iterable[Container]],
        find_unreachable: Callable[[set[TaskAddress]], Awaitable[set[TaskAddress]]],
        peers_port: int,
        probe_host: Callable[[str], Awaitable[bool]] = is_host_reachable,
    ) -> None:
        self._peers_port = peers_port
        self._probe_host = probe_host
        self._health = health
        self._node_id = node_id
        self._current = current
        self._list_containers = list_containers
        self._find_unreachable = find_unreachable
        self._assignments = Assignments()
        self._changed = asyncio.Event()
        self._is_shutting_down = False

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments
        self._changed.set()

    def report_shutdown(self) -> None:
        self._is_shutting_down = True
        self._health.set_state(NodeHealth.SHUTTING_DOWN)

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            while self._health.port:
                await self.check()
                await asyncio.sleep(POLL_INTERVAL)

    async def check(self) -> None:
        can_serve = await self._can_serve()
        if not self._is_shutting_down:
            self._health.set_state(NodeHealth.OK if can_serve else NodeHealth.ISOLATED)

    async def _can_serve(self) -> bool:
        if self._has_remote_manager():
            return True
        endpoints = [endpoint for endpoint in self._assignments.endpoints.values() if endpoint.web]
        if not endpoints or self._has_local_task({endpoint.service_id for endpoint in endpoints}):
            return True

        own_id = self._node_id()
        network_ids = {endpoint.network_id for endpoint in endpoints}
        peers = (peer for peer in self._assignments.peers.values() if peer.network_id in network_ids)
        hosts = {peer.host for peer in peers if peer.node_id != own_id}
        if not hosts:
            return True  # the cluster has no other node
        return await self._reaches_any_task(endpoints) or await self._reaches_any_host(hosts)

    def _has_remote_manager(self) -> bool:
        connection = self._current.connection
        return connection is not None and connection.is_responsive and not connection.address.startswith("unix://")

    def _has_local_task(self, service_ids: set[str]) -> bool:
        """Return whether a task runs here, or is being restarted. Without a manager, the assignments may list a fenced one."""
        for container in self._list_containers():
            if container.running and not container.suspended and container.labels.get(SERVICE_LABEL) in service_ids:
                return True
        if not self._current.is_responsive():
            return False
        tasks = (task for task in self._assignments.tasks.values() if task.service_id in service_ids)
        return any(task.desired_state.order <= TaskState.RUNNING.order for task in tasks)

    async def _reaches_any_task(self, endpoints: Iterable[ServiceEndpoint]) -> bool:
        tasks = {
            TaskAddress(endpoint.network_id, backend.address)
            for endpoint in endpoints
            for backend in endpoint.backends
            if backend.ready and backend.address and backend.node_id != self._node_id()
        }
        sample = _sample(tasks)
        return bool(sample) and await self._find_unreachable(sample) != sample

    async def _reaches_any_host(self, hosts: set[str]) -> bool:
        """Try TCP handshakes, to which a kernel responds even if its daemon is stopped or uses another port."""
        for _ in range(HANDSHAKE_ATTEMPTS):
            addresses = (join_host_port(host, self._peers_port) for host in _sample(hosts))
            if any(await asyncio.gather(*map(self._probe_host, addresses))):
                return True
        return False


def _sample(items: set[T]) -> set[T]:
    return set(random.sample(list(items), min(len(items), MAX_PROBES)))
