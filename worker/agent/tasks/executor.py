"""Executes the reconciler's actions with bounded concurrency, and reports each result as an event.

The reconciler orders each task's actions by issuing one at a time. Stop and remove are retried until they succeed, so that no
container is leaked. The other actions are attempted once, and their error is reported.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import structlog
from structlog.contextvars import bound_contextvars

from common.aio.backoff import Backoff
from common.aio.supervise import describe_failure
from common.errors import ShoalError, leaf_exceptions
from common.model.finishing import request_finish_time
from common.model.task import UNIX_SOCKET_PORT
from common.net.tcp_sockets import TcpSocket
from common.protocol.wire import Assignments
from common.reasons import Reason
from worker.agent.base import ObservedContainer, PredecessorFillsDisk, TaskContainerHost
from worker.agent.metrics import SessionMetrics
from worker.agent.networks.draining import (
    VIP_DRAIN_TIME,
    has_clients_to_wait_for,
    request_wait_limit,
    should_wait_for_connections,
    wait_for_connections,
    wait_for_proxied_requests,
    wait_for_requests,
)
from worker.agent.readiness.readiness import UNIX_LISTENER
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.finishing import FinishingWatcher
from worker.host.registry_errors import PullDenied
from worker.network.services.bound_ports import find_bound_listeners

STARTS_PER_CPU = 4
DELIVERY_RETRY_DELAY = 5.0  # seconds
RETRY_BACKOFF = (0.5, 30.0)  # initial and maximum seconds, for stop and remove

log = structlog.get_logger()


def _find_reason(error: Exception) -> str:
    if isinstance(error, PredecessorFillsDisk):
        return Reason.PREDECESSOR_FILLS_DISK
    is_denied = any(isinstance(leaf, PullDenied) for leaf in leaf_exceptions(error))
    return Reason.PULL_DENIED if is_denied else ""


@dataclass(eq=False)
class TaskActionExecutor:
    """Runs actions in the caller's TaskGroup and passes each result to `report`.
    `wait_drained` is awaited before a task is stopped. It returns once no new connections are routed to the task.
    `report_finishing` gets the ID and the `Finishing` state of a task whose stop takes long.
    """

    host: TaskContainerHost
    group: asyncio.TaskGroup
    assignments: Callable[[], Assignments]
    report: Callable[[TaskActionResult], None]
    wait_drained: Callable[[], Awaitable[None]]
    metrics: SessionMetrics = field(default_factory=SessionMetrics)
    report_finishing: Callable[[str, str], None] = lambda _task_id, _finishing: None

    def __post_init__(self) -> None:
        self._start_slots = asyncio.Semaphore(STARTS_PER_CPU * (os.cpu_count() or 1))

    def submit(self, action: TaskAction) -> None:
        self.group.create_task(self._run(action), name=f"{action.kind} task {action.task_id}")

    async def _run(self, action: TaskAction) -> None:
        task = action.task or self.assignments().tasks.get(action.task_id)
        context = {"task": action.task_id, "service": task.service_id} if task else {"task": action.task_id}
        with bound_contextvars(**context):
            await self._execute_and_report(action)

    async def _execute_and_report(self, action: TaskAction) -> None:
        if action.kind is TaskActionKind.STOP:
            self.report(TaskActionResult(action=action, observed=await self._drain_and_stop(action)))
            return
        if action.kind is TaskActionKind.REMOVE:
            self.report(TaskActionResult(action=action, observed=await self._retry_until_done(action)))
            return
        if action.kind is TaskActionKind.DELIVER:
            self.report(await self._deliver_files(action))
            return
        if action.delay:
            await asyncio.sleep(action.delay)
        if action.kind is TaskActionKind.CHECK_PORTS:
            listeners = await self._list_sockets(action.task_id, listening=True)
            await self.forward_bound_ports(action.task_id, action.ports, listeners)
            if UNIX_SOCKET_PORT in action.ports and await self._has_shared_socket(action.task_id):
                listeners = [*listeners, UNIX_LISTENER]
            self.report(TaskActionResult(action=action, listeners=listeners))
            return
        try:
            async with self._start_slots:
                observed = await self._execute_timed(action)
        except Exception as error:  # noqa: BLE001 (one task's failure must not stop the daemon)
            message = describe_failure(error)
            log.warning("task failed", action=action.kind, error=message)
            self.report(TaskActionResult(action=action, error=message, reason=_find_reason(error)))
        else:
            self.report(TaskActionResult(action=action, observed=observed))

    async def _drain_and_stop(self, action: TaskAction) -> ObservedContainer | None:
        task_id = action.task_id
        watcher = FinishingWatcher(
            lambda: self.assignments().tasks.get(task_id), partial(self.report_finishing, task_id)
        )
        await self.wait_drained()

        async with asyncio.TaskGroup() as group:
            requests = group.create_task(self._finish_requests(task_id, action.ports), name=f"requests of {task_id}")
            deadline = group.create_task(watcher.wait_for_request_deadline(), name=f"deadline of {task_id}")
            await asyncio.wait((requests, deadline), return_when=asyncio.FIRST_COMPLETED)
            requests.cancel()
            deadline.cancel()

            work = group.create_task(watcher.watch_work(self.host), name=f"work of {task_id}")
            observed = await self._retry_until_done(action)
            work.cancel()
        return observed

    async def _finish_requests(self, task_id: str, ports: Sequence[int]) -> None:
        await self.wait_for_requests(task_id, ports)
        task = self.assignments().tasks.get(task_id)
        if task is not None and task.request_deadlines is not None:
            list_connections = partial(self._list_sockets, task_id, listening=False)
            limit = request_finish_time(task.spec).total_seconds()
            await wait_for_proxied_requests(task, ports, list_connections, limit)

    async def _deliver_files(self, action: TaskAction) -> TaskActionResult:
        assert action.task is not None
        try:
            await self.host.update_project_files(action.task)
        except Exception as error:  # noqa: BLE001 (one task's failure must not stop the daemon)
            reason = describe_failure(error)
            log.warning("failed to deliver project files, retrying", error=reason)
            await asyncio.sleep(DELIVERY_RETRY_DELAY)
            return TaskActionResult(action=action, error=reason)
        return TaskActionResult(action=action)

    async def wait_for_requests(self, task_id: str, ports: Sequence[int], timeout: int | None = None) -> None:
        """Wait until the task has responded to the requests in progress on `ports`, and for its other clients.

        See `request_wait_limit` for `timeout`.
        """
        assignments = self.assignments()
        task = assignments.tasks.get(task_id)
        if task is None or not has_clients_to_wait_for(task, ports):
            return

        limit = request_wait_limit(task, assignments.endpoints.values(), timeout)
        list_listeners = partial(self._list_sockets, task_id, listening=True)
        list_connections = partial(self._list_sockets, task_id, listening=False)
        waits = []
        if ports:
            waits.append(wait_for_requests(task, ports, list_connections, limit))
        if timeout is None and should_wait_for_connections(task, assignments.endpoints.values()):
            waits.append(wait_for_connections(task, ports, list_listeners, list_connections))
        elif task.backend_ports:
            waits.append(asyncio.sleep(min(VIP_DRAIN_TIME, limit)))
        await asyncio.gather(*waits)

    async def forward_bound_ports(self, task_id: str, ports: Collection[int], listeners: Sequence[TcpSocket]) -> bool:
        """Forward those `ports` that the task has bound to its own name, and return whether there are any."""
        task = self.assignments().tasks.get(task_id)
        bound = find_bound_listeners(task, ports, listeners) if task else []
        for listener in bound:
            try:
                await self.host.forward_ingress_port(task_id, listener)
            except (ShoalError, OSError) as error:
                log.warning(
                    "failed to forward a port to the task's address", port=listener.local_port, error=str(error)
                )
        return bool(bound)

    async def _list_sockets(self, task_id: str, *, listening: bool) -> Sequence[TcpSocket]:
        try:
            return await self.host.list_tcp_sockets(task_id, listening=listening)
        except OSError as error:
            log.warning("failed to read the task's sockets", error=str(error))
            return ()

    async def _has_shared_socket(self, task_id: str) -> bool:
        with suppress(OSError):  # the next check tries again
            return bool(await self.host.list_socket_mounts(task_id))
        return False

    async def _retry_until_done(self, action: TaskAction) -> ObservedContainer | None:
        backoff = Backoff(*RETRY_BACKOFF)
        while True:
            try:
                return await self._execute_timed(action)
            except Exception as error:  # noqa: BLE001 (one task's failure must not stop the daemon)
                reason = describe_failure(error)
                log.warning("task action failed, retrying", action=action.kind, error=reason, seconds=backoff.delay)
            await asyncio.sleep(backoff.next_delay())

    async def _execute_timed(self, action: TaskAction) -> ObservedContainer | None:
        start, outcome = time.perf_counter(), "failed"
        try:
            observed = await self._execute(action)
            outcome = "done"
            return observed
        finally:
            self.metrics.record_action(action.kind, outcome, time.perf_counter() - start)

    async def _execute(self, action: TaskAction) -> ObservedContainer | None:
        match action.kind:
            case TaskActionKind.PREPARE:
                assert action.task is not None
                return await self.host.create_container(action.task, self.assignments())
            case TaskActionKind.START:
                return await self.host.start(action.task_id)
            case TaskActionKind.RENEW:
                assert action.task is not None
                assigned = self.assignments()
                return await self.host.refresh_secrets_and_configs(
                    assigned.tasks.get(action.task_id, action.task), assigned
                )
            case TaskActionKind.STOP:
                return await self.host.stop(action.task_id)
            case _:
                assert action.kind is TaskActionKind.REMOVE
                await self.host.remove(action.task_id)
                return None
