"""Runs a node's tasks with the fake worker of tests/simulation/worker.py. Pulls and the admission of writers are real."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, cast

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Task, TaskState, TaskStatus
from tests.simulation.disturbances.application import JOB, STORE
from tests.simulation.disturbances.containers import Container, Runtime
from tests.simulation.disturbances.processes import Process, ProcessLoop
from tests.simulation.disturbances.volume import NodeVolume
from tests.simulation.worker import Behavior, Fault, Transition, next_transition
from worker.agent.tasks.outbox import TaskStatusOutbox
from worker.storage.fencing.lease import VolumeLease

START_TIME = 1.0  # seconds until a container serves
REPORTED_STATES = (TaskState.PREPARING, TaskState.READY, TaskState.STARTING, TaskState.RUNNING)


class Agent:
    """Stands in for `TaskAgent`. `ensure_images` raises ShoalError."""

    def __init__(
        self,
        loop: ProcessLoop,
        process: Process,
        runtime: Runtime,
        lease: VolumeLease,
        volume: NodeVolume,
        ensure_images: Callable[[Task], Awaitable[None]],
    ) -> None:
        self.outbox = TaskStatusOutbox()
        self._loop = loop
        self._process = process
        self._runtime = runtime
        self._lease = lease
        self._volume = volume
        self._ensure_images = ensure_images
        self._tasks: Mapping[str, Task] = {}
        self._statuses: dict[str, TaskStatus] = {}

    def assign(self, tasks: Mapping[str, Task], *, confirmed: bool) -> None:
        self._tasks = tasks
        for id, task in tasks.items():
            if id not in self._statuses:
                self._statuses[id] = task.status
                self._process.spawn(self._run_task(id))
        self._runtime.changed.notify()

    def resend_statuses(self) -> None:
        self.outbox.put({id: self._statuses[id] for id in self._tasks})

    async def _run_task(self, id: str) -> None:
        container = self._runtime.create(self._tasks[id])
        while id in self._tasks and not self._statuses[id].state.terminal:
            task = replace(self._tasks[id], status=self._statuses[id])
            transition = next_transition(task, lambda task: self._describe(task, container))
            if transition is None or self._awaits_volume(task, transition):
                await self._runtime.changed.wait()
                continue

            try:
                await self._enter(transition.status.state, task, container)
            except ShoalError as error:
                transition = Transition(TaskStatus(state=TaskState.REJECTED, err=error.message))
            self._statuses[id] = transition.apply(task, self._loop.wall_time()).status
            self.outbox.put({id: self._statuses[id]})

        container.stop("the removal of its assignment")
        if container.service_id == STORE:
            self._volume.on_writer_exit()

    def _describe(self, task: Task, container: Container) -> Behavior:
        return Behavior(
            fault=Fault(task.status.state, error="fenced") if container.is_permanently_stopped else None,
            is_stateless=task.service_id != STORE,
            is_busy=task.service_id == JOB,
            reported_states=REPORTED_STATES,
        )

    def _awaits_volume(self, task: Task, transition: Transition) -> bool:
        is_starting = transition.status.state is TaskState.STARTING
        return is_starting and task.service_id == STORE and not self._volume.admits_tasks

    async def _enter(self, state: TaskState, task: Task, container: Container) -> None:
        match state:
            case TaskState.READY:
                await self._ensure_images(task)
            case TaskState.STARTING:
                await self._lease.admit_task(cast(Any, container))
            case TaskState.RUNNING:
                await asyncio.sleep(START_TIME)
                container.running = not container.is_permanently_stopped
            case TaskState.COMPLETE:
                container.stop("")
            case TaskState.SHUTDOWN:
                await self._lease.wait_for_resumption(cast(Any, container))
                container.stop("its desired state")
