"""Decides whether load balancers should send requests to this node (worker/proxy/health.py).

The state of a site is irrelevant while the node can reach the cluster: if a crash failed the check, it would do so on every node,
and take the other sites down too.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import TypeVar

import structlog
from msgspec.structs import replace

from common.model import NodeDescription, TaskState
from common.net.connect import is_host_reachable
from common.protocol.wire import LOAD_BALANCER_NOTICE_TIME, Assignments, ServiceEndpoint
from common.text.addresses import join_host_port
from worker.agent.connection import CurrentConnection
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.network.liveness.losses import TaskAddress
from worker.proxy.health import NodeHealth, ProxyHealth

POLL_INTERVAL = 2.0  # seconds
MAX_PROBES = 10  # concurrent, to randomly chosen tasks or nodes
HANDSHAKE_ATTEMPTS = 3
REMOVAL_TIMEOUT = 2 * LOAD_BALANCER_NOTICE_TIME  # seconds after which an announced removal counts as interrupted

T = TypeVar("T")

log = structlog.get_logger()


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
        self._is_leaving = False
        self._removal_deadline = -math.inf

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments
        self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, is_leaving=self._is_leaving)

    def report_shutdown(self) -> None:
        self._is_shutting_down = True
        self._health.set_state(NodeHealth.SHUTTING_DOWN)

    def announce_removal(self) -> bool:
        """Fail the URL, because a manager is about to remove this node. Return whether it has one."""
        self._removal_deadline = asyncio.get_running_loop().time() + REMOVAL_TIMEOUT
        self._health.set_state(NodeHealth.SHUTTING_DOWN)
        return bool(self._health.port)

    @asynccontextmanager
    async def announce_leave(self) -> AsyncIterator[None]:
        """Fail the URL and wait for load balancers. After the block, in which the node leaves, the next check decides again."""
        self._is_leaving = True
        self._health.set_state(NodeHealth.SHUTTING_DOWN)
        try:
            await self._current.flush_description()
            await self.wait_for_load_balancers()
            yield
        finally:
            self._is_leaving = False
            self._removal_deadline = -math.inf  # the node may join again

    async def wait_for_load_balancers(self) -> None:
        """Give load balancers time to notice the failing URL, for as long as there is another node that they can use."""
        if not self._health.port or not await self._is_connected():
            return
        log.info("waiting for load balancers to notice the health URL", seconds=LOAD_BALANCER_NOTICE_TIME)
        with suppress(TimeoutError):
            async with asyncio.timeout(LOAD_BALANCER_NOTICE_TIME):
                while await self._is_connected():  # noqa: ASYNC110 (there is no event to wait for)
                    await asyncio.sleep(POLL_INTERVAL)

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            while self._health.port:
                await self.check()
                await asyncio.sleep(POLL_INTERVAL)

    async def check(self) -> None:
        can_serve = await self._can_serve()
        if self._is_departing():
            self._health.set_state(NodeHealth.SHUTTING_DOWN)
        else:
            self._health.set_state(NodeHealth.OK if can_serve else NodeHealth.ISOLATED)

    def _is_departing(self) -> bool:
        awaits_removal = asyncio.get_running_loop().time() < self._removal_deadline
        return self._is_shutting_down or self._is_leaving or awaits_removal or self._current.is_node_removed

    async def _can_serve(self) -> bool:
        if self._has_remote_manager():
            return True
        endpoints = [endpoint for endpoint in self._assignments.endpoints.values() if endpoint.web]
        if not endpoints or self._can_serve_locally(endpoints):
            return True

        hosts = self._list_other_hosts()
        if not hosts:
            return True  # the cluster has no other node
        return await self._reaches_any_task(endpoints) or await self._reaches_any_host(hosts)

    async def _is_connected(self) -> bool:
        if self._current.is_node_removed:
            return False
        return self._has_remote_manager() or await self._reaches_any_host(self._list_other_hosts())

    def _list_other_hosts(self) -> set[str]:
        own_id = self._node_id()
        return {peer.host for peer in self._assignments.peers.values() if peer.node_id != own_id}

    def _has_remote_manager(self) -> bool:
        connection = self._current.connection
        return connection is not None and connection.is_responsive and not connection.address.startswith("unix://")

    def _can_serve_locally(self, routed: Iterable[ServiceEndpoint]) -> bool:
        local_ids = self._list_local_service_ids()
        by_name = {endpoint.service_name.lower(): endpoint for endpoint in self._assignments.endpoints.values()}
        candidates = (endpoint for endpoint in routed if endpoint.service_id in local_ids)
        return any(_find_required_service_ids(endpoint, by_name) <= local_ids for endpoint in candidates)

    def _list_local_service_ids(self) -> set[str]:
        """Return the services whose task runs here, or is being restarted. Without a manager, the assignments may list a fenced one."""
        running = (container for container in self._list_containers() if container.running and not container.suspended)
        service_ids = {container.labels.get(SERVICE_LABEL, "") for container in running}
        if self._current.is_responsive():
            tasks = self._assignments.tasks.values()
            service_ids.update(task.service_id for task in tasks if task.desired_state.order <= TaskState.RUNNING.order)
        return service_ids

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


def _find_required_service_ids(endpoint: ServiceEndpoint, by_name: Mapping[str, ServiceEndpoint]) -> set[str]:
    """Return the long-running services that the endpoint needs, directly or indirectly. Unknown ones are omitted."""
    service_ids = set[str]()
    names = [*endpoint.requires]
    while names:
        dependency = by_name.get(names.pop())
        if dependency and not dependency.is_dormant and dependency.service_id not in service_ids:
            service_ids.add(dependency.service_id)
            names += dependency.requires
    return service_ids


def _sample(items: set[T]) -> set[T]:
    return set(random.sample(list(items), min(len(items), MAX_PROBES)))
