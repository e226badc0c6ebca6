"""Runs a node's tasks. The reconciler, pulls and the admission of writers are real, and the actions affect simulated containers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, cast

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Task, TaskState
from common.protocol.wire import Assignments
from tests.simulation.disturbances.application import STORE
from tests.simulation.disturbances.containers import Container, Runtime
from tests.simulation.disturbances.processes import Process, ProcessLoop
from tests.simulation.disturbances.volume import NodeVolumes
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.outbox import TaskStatusOutbox
from worker.agent.tasks.reconciler import TaskReconciler
from worker.storage.fencing.lease import VolumeLease

LAUNCH_TIME = 1.0  # seconds until a container's process runs


class Agent:
    """Stands in for `TaskAgent`. `ensure_images` raises ShoalError."""

    def __init__(
        self,
        loop: ProcessLoop,
        process: Process,
        runtime: Runtime,
        lease: VolumeLease,
        volumes: NodeVolumes,
        ensure_images: Callable[[Task], Awaitable[None]],
    ) -> None:
        self.outbox = TaskStatusOutbox()
        self._loop = loop
        self._process = process
        self._runtime = runtime
        self._lease = lease
        self._volumes = volumes
        self._ensure_images = ensure_images
        self._assignments = Assignments()
        self._observed = {container.id: container.observe() for container in runtime.list()}
        self._reconciler = TaskReconciler(self._observed)
        self._starts_allowed = asyncio.Event()
        self._starts_allowed.set()

    def assign(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments
        self._apply_assignments()
        if confirmed:
            self._dispatch(self._reconciler.drop_orphans(self._loop.wall_time()))

    def resend_statuses(self) -> None:
        self.outbox.put(self._reconciler.unreported_statuses())

    def block_starts(self) -> None:
        self._starts_allowed.clear()

    async def watch_containers(self) -> None:
        while True:
            await self._runtime.changed.wait()
            self._apply_assignments()  # the volume may admit its tasks now
            for container in self._runtime.list():
                self._report_change(container)

    def _apply_assignments(self) -> None:
        tasks = {id: self._hold_for_volume(task) for id, task in self._assignments.tasks.items()}
        self._dispatch(self._reconciler.assign(replace(self._assignments, tasks=tasks), self._loop.wall_time()))

    def _hold_for_volume(self, task: Task) -> Task:
        if task.service_id == STORE and task.desired_state is TaskState.RUNNING and not self._volumes.admits_tasks:
            return replace(task, desired_state=TaskState.READY)
        return task

    def _report_change(self, container: Container) -> None:
        observed = container.observe()
        if observed != self._observed.get(container.id):
            self._observed[container.id] = observed
            self._dispatch(self._reconciler.on_container_change(container.id, observed, self._loop.wall_time()))

    def _dispatch(self, actions: Iterable[TaskAction]) -> None:
        self.outbox.put(self._reconciler.take_status_changes())
        for action in actions:
            self._process.spawn(self._run_action(action))

    async def _run_action(self, action: TaskAction) -> None:
        try:
            await self._perform(action)
        except ShoalError as error:
            result = TaskActionResult(action=action, error=error.message)
        else:
            container = self._runtime.containers.get(action.task_id)
            result = TaskActionResult(action=action, observed=container.observe() if container else None)
        self._dispatch(self._reconciler.finish_action(result, self._loop.wall_time()))

    async def _perform(self, action: TaskAction) -> None:
        containers = self._runtime.containers
        match action.kind:
            case TaskActionKind.PREPARE:
                assert action.task is not None
                await self._ensure_images(action.task)
                self._runtime.create(action.task)
            case TaskActionKind.START:
                await self._start(containers[action.task_id])
            case TaskActionKind.STOP:
                await self._stop(containers[action.task_id])
            case TaskActionKind.REMOVE:
                containers.pop(action.task_id, None)
                self._observed.pop(action.task_id, None)
            case _:
                raise AssertionError(f"the application needs no action {action.kind}")

    async def _start(self, container: Container) -> None:
        await self._lease.admit_task(cast(Any, container))
        await asyncio.sleep(LAUNCH_TIME)
        await self._starts_allowed.wait()
        container.start()

    async def _stop(self, container: Container) -> None:
        await self._lease.wait_for_resumption(cast(Any, container))
        container.stop("its node")
        if container.service_id == STORE:
            self._volumes.on_writer_exit()
