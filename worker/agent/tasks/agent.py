"""Drives the reconciler: feeds it assignments, action results and container changes, and executes the actions that it returns.

Each event is handled synchronously on the event loop, so the reconciler sees one at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from functools import partial

from common.model import TaskStatus
from common.model.task import ClosedPorts
from common.protocol.wire import Assignments
from worker.agent.base import ObservedContainer, TaskContainerHost
from worker.agent.metrics import SessionMetrics
from worker.agent.readiness.loading_watch import LoadingWatcher
from worker.agent.readiness.network_watch import NetworkObservation, NetworkUseWatcher
from worker.agent.readiness.port_watch import PortWatcher, published_target_ports
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.executor import TaskActionExecutor
from worker.agent.tasks.outbox import TaskStatusOutbox
from worker.agent.tasks.reconciler import TaskReconciler


class TaskAgent:
    """Runs this node's tasks.

    `outbox` receives every status change, and `on_removed` is called after each stop or removal. See TaskActionExecutor for
    `wait_drained`.
    """

    def __init__(
        self,
        host: TaskContainerHost,
        containers: Mapping[str, ObservedContainer],
        outbox: TaskStatusOutbox,
        group: asyncio.TaskGroup,
        on_removed: Callable[[], None],
        wait_drained: Callable[[], Awaitable[None]],
        metrics: SessionMetrics,
    ) -> None:
        self._host = host
        self._on_task_removed = on_removed
        self._outbox = outbox
        self._reconciler = TaskReconciler(containers)
        self._assignments = Assignments()
        self._executor = TaskActionExecutor(
            host, group, lambda: self._assignments, self._on_action_done, wait_drained, metrics, self._report_finishing
        )
        self._port_watcher = PortWatcher(
            self._expected_ports,
            partial(host.list_tcp_sockets, listening=True),
            self._report_closed_ports,
            self._executor.forward_bound_ports,
        )
        self._loading_watcher = LoadingWatcher(self._reconciler.list_loading_tasks, host.is_busy, self._report_activity)
        self._network_watcher = NetworkUseWatcher(host, self._reconciler.list_networked_tasks, self._report_network_use)
        self._state_changed = asyncio.Event()
        self._wait_drained = wait_drained

    def assign(self, assignments: Assignments, *, confirmed: bool) -> None:
        """Apply the full set of assignments. Containers of unassigned tasks are removed only if a manager has `confirmed` the set."""
        self._assignments = assignments
        now = datetime.now(UTC)
        actions = self._reconciler.assign(assignments, now)
        if confirmed:
            actions += self._reconciler.drop_orphans(now)
        self._dispatch(actions)

    def resend_statuses(self) -> None:
        """Resend the statuses that the manager may have missed when the previous session was lost."""
        self._outbox.put(self._reconciler.unreported_statuses())

    async def watch_containers(self) -> None:
        async for task_id, observed in self._host.watch():
            self._dispatch(self._reconciler.on_container_change(task_id, observed, datetime.now(UTC)))

    async def watch_ports(self) -> None:
        await self._port_watcher.run()

    def _expected_ports(self) -> dict[str, set[int]]:
        endpoints = self._assignments.endpoints
        return {
            task.id: published_target_ports(task, endpoints).union(self._reconciler.route_ports(task.id))
            for task in self._assignments.tasks.values()
            if self._reconciler.has_visible_sockets(task.id)
        }

    def _report_closed_ports(self, task_id: str, closed: ClosedPorts | None) -> None:
        self._reconciler.record_closed_ports(task_id, closed)
        self._outbox.put(self._reconciler.take_status_changes())

    def _report_finishing(self, task_id: str, finishing: str) -> None:
        self._reconciler.record_finishing(task_id, finishing)
        self._outbox.put(self._reconciler.take_status_changes())

    async def watch_network_use(self) -> None:
        await self._network_watcher.run()

    def _report_network_use(self, task_id: str, seen: NetworkObservation) -> None:
        self._reconciler.record_network_use(task_id, seen, datetime.now(UTC))
        self._outbox.put(self._reconciler.take_status_changes())

    async def watch_loading(self) -> None:
        await self._loading_watcher.run()

    def _report_activity(self, task_id: str, is_busy: bool) -> None:
        self._reconciler.record_activity(task_id, datetime.now(UTC), is_busy=is_busy)
        self._outbox.put(self._reconciler.take_status_changes())

    async def report_and_drain(self, task_id: str, observed: ObservedContainer) -> None:
        """Report the container's state, and wait until load balancing reflects it."""
        self._dispatch(self._reconciler.on_container_change(task_id, observed, datetime.now(UTC)))
        await self._wait_drained()

    async def wait_for_requests(self, task_id: str, timeout: int | None) -> None:
        """Wait for the requests in progress on the task's routes. `timeout` replaces the task's stop grace period."""
        await self._executor.wait_for_requests(task_id, self._reconciler.route_ports(task_id), timeout)

    def networks_in_use(self) -> set[str]:
        """Return the networks on which tasks may still have endpoints, including tasks that are no longer assigned."""
        return self._reconciler.networks_in_use()

    async def get_container_id(self, task_id: str, *, wait: bool) -> str | None:
        """Return the ID of the task's container if it has started, otherwise None. With `wait`, wait for it to start."""
        while (id := self._reconciler.started_container_id(task_id)) is None and wait and task_id in self._reconciler:
            self._state_changed.clear()
            await self._state_changed.wait()
        return id

    def _on_action_done(self, result: TaskActionResult) -> None:
        self._dispatch(self._reconciler.finish_action(result, datetime.now(UTC)))
        if result.action.kind in (TaskActionKind.STOP, TaskActionKind.REMOVE):
            self._on_task_removed()

    def _dispatch(self, actions: list[TaskAction]) -> None:
        changes: dict[str, TaskStatus] = self._reconciler.take_status_changes()
        self._outbox.put(changes)
        self._state_changed.set()
        self._port_watcher.wake()
        self._loading_watcher.wake()
        self._network_watcher.wake()
        for action in actions:
            self._executor.submit(action)
