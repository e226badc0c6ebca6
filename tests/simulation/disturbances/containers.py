"""Simulates a host's containers, which outlive stalls of its daemon. The real fencing watchdog enforces their deadlines."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import Context
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple, Protocol
from unittest.mock import patch

from common.aio.change_signal import ChangeSignal
from common.aio.timeouts import wait_event
from common.model import Task
from common.model.container import ContainerConfig
from tests.simulation.disturbances.application import MIGRATION, STORE, WRITER, Application
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.containers.translate import container_spec
from worker.engine.container.container import TASK_LABEL
from worker.engine.container.record import ContainerState, MountPoint
from worker.engine.lifecycle import freezer
from worker.storage.fencing import lease
from worker.storage.fencing.deadline_file import FencingDeadline, read_fencing_deadlines
from worker.storage.fencing.guard import FencingWatchdog

MIN_WATCHDOG_SLEEP = 0.5  # seconds; it would check a frozen container 20 times per second


class Slot(NamedTuple):
    """Identifies the tasks that can stand in for each other. `run` is a job's run."""

    service_id: str
    number: int
    run: int


class ContainerObserver(Protocol):
    def on_container_start(self, container: Container) -> None: ...

    def on_container_healthy(self, container: Container) -> None: ...

    def on_container_stop(self, container: Container, cause: str) -> None: ...

    def on_fencing(self, container: Container, cause: str) -> None: ...

    def on_freeze(self, container: Container) -> None: ...


class Container:
    """Has the attributes of a real container that fencing reads."""

    def __init__(self, task: Task, runtime: Runtime) -> None:
        spec = container_spec(task)
        mounts = [MountPoint(type="volume", destination=each.target, name=each.source, rw=True) for each in spec.mounts]
        self.id = self.name = task.id
        self.service_id = task.service_id
        self.slot = Slot(task.service_id, task.slot, task.job_iteration.index if task.job_iteration else 0)
        self.image = spec.image
        self.env = spec.env
        self.task_created_at = task.created_at
        self.is_healthy = False
        self.started_at = 0.0
        self.runtime = runtime
        self.bundle = runtime.directory / task.id
        self.labels = {TASK_LABEL: task.id}
        self.record = SimpleNamespace(mounts=mounts)
        self.config = ContainerConfig()
        self.state = ContainerState()
        self.running = False
        self.suspended = False
        self.paused = False
        self.removing = False
        self.is_permanently_stopped = False
        self._exit_details: dict[str, Any] = {}

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        self.running = True
        self.started_at = loop.time()
        self.runtime.observer.on_container_start(self)

        if self.service_id == MIGRATION:
            self._finish_starting()
            loop.call_later(self.runtime.application.migration_time, self._complete, context=Context())
        elif start_time := self.runtime.application.start_time(self.service_id):
            loop.call_later(start_time, self._finish_starting, context=Context())
        else:
            self._finish_starting()

    def _finish_starting(self) -> None:
        if self.running:
            self.is_healthy = True
            self.runtime.observer.on_container_healthy(self)
            self.runtime.changed.notify()

    def _complete(self) -> None:
        if self.running:
            self.exit()

    def stop(self, cause: str) -> None:
        if self.running:
            self.runtime.observer.on_container_stop(self, cause)
            self.exit(stopped_by_daemon=True)

    def fence(self, cause: str) -> None:
        if self.running:
            self.runtime.observer.on_fencing(self, cause)
            self.exit(fencing_reason=cause)

    def exit(self, **details: Any) -> None:
        """End the process. `details` are fields of `ObservedContainer`."""
        self.running = False
        self.is_healthy = False
        self.suspended = False
        self.is_permanently_stopped = True
        self._exit_details = details
        self.runtime.changed.notify()

    def observe(self) -> ObservedContainer:
        health = ""
        if self.is_permanently_stopped:
            phase = ContainerPhase.EXITED
        elif self.running:
            phase = ContainerPhase.RUNNING
            health = "healthy" if self.is_healthy else "starting"
        else:
            phase = ContainerPhase.CREATED

        is_stateless = self.service_id not in (STORE, WRITER)
        return ObservedContainer(
            container_id=self.id, phase=phase, health=health, stateless=is_stateless, **self._exit_details
        )

    def suspend(self, suspension: object) -> None:
        self.runtime.observer.on_freeze(self)
        self.suspended = True

    def resume(self, lease_expires_at: float, record_kill: object) -> None:
        self.suspended = False


class Runtime:
    """Holds one host's containers. `changed` signals everything that the daemon's tasks and volume wait for."""

    def __init__(self, host: str, directory: Path, application: Application, observer: ContainerObserver) -> None:
        self.host = host
        self.directory = directory
        self.application = application
        self.observer = observer
        self.containers: dict[str, Container] = {}
        self.changed = ChangeSignal()
        self.wake_watchdog = asyncio.Event()

    def create(self, task: Task) -> Container:
        container = self.containers[task.id] = Container(task, self)
        return container

    def list(self) -> Sequence[Container]:
        return [*self.containers.values()]

    def running(self, service_id: str) -> Sequence[Container]:
        return [each for each in self.containers.values() if each.running and each.service_id == service_id]

    def lose_power(self) -> None:
        for container in self.list():
            if container.running:
                container.exit(exit_unknown=True, exit_code=255)
        shutil.rmtree(self.directory / "lease", ignore_errors=True)  # it is under /run

    async def run_watchdog(self) -> None:
        clock = asyncio.get_running_loop().time
        watchdog = FencingWatchdog(self._send_stop_signal, self._kill)
        while True:
            self.wake_watchdog.clear()
            deadlines = read_fencing_deadlines(self.directory / "lease")
            suspended = [each.cgroup for _, each in deadlines if (found := self._find(each)) and found.suspended]
            wake_at = watchdog.enforce_deadlines(deadlines, clock(), suspended)
            await wait_event(max(wake_at - clock(), MIN_WATCHDOG_SLEEP), self.wake_watchdog)

    def _find(self, deadline: FencingDeadline) -> Container | None:
        return self.containers.get(deadline.cgroup.rpartition("/")[2])

    def _send_stop_signal(self, deadline: FencingDeadline) -> None:
        if (container := self._find(deadline)) and not container.suspended:
            container.fence("the fencing watchdog's stop signal")

    def _kill(self, deadline: FencingDeadline) -> bool:
        if container := self._find(deadline):
            container.fence("the fencing watchdog")
        return False


@contextmanager
def simulated_kernel(find_runtime: Callable[[Path], Runtime]) -> Iterator[None]:
    """Replace the calls with which `VolumeLease` reaches cgroups and the watchdog process."""

    def probe_watchdog(directory: Path, wake: bool) -> bool:
        if wake:
            find_runtime(directory).wake_watchdog.set()
        return True

    calls: dict[str, Any] = {
        "suspend_container": Container.suspend,
        "resume_container": Container.resume,
        "freeze_suspended": lambda container: None,
        "kill_suspended": lambda container, record_kill: container.fence("the verdict on a frozen writer"),
    }
    with patch.multiple(freezer, **calls), patch.object(lease, "_probe_watchdog", probe_watchdog):
        yield
