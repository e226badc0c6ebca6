"""Provides in-memory tasks and a fake container host for tests of the worker's session."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from common.errors import NotFound, ShoalError
from common.model import (
    ContainerSpec,
    Network,
    NetworkAttachment,
    NetworkSpec,
    Secret,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from common.net.tcp_sockets import TcpSocket
from common.protocol.wire import Assignments
from common.protocol.wire import MembershipUpdate as MembershipMessage
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.runtime.base import LogBatches, LogLine, LogReader


def task(
    id: str = "t1",
    *,
    slot: int = 1,
    desired: TaskState = TaskState.RUNNING,
    state: TaskState = TaskState.ASSIGNED,
    networks: tuple[str, ...] = (),
    **spec: Any,
) -> Task:
    return Task(
        id=id,
        service_id="service",
        slot=slot,
        node_id="node",
        name=f"web.{slot}.{id}",
        spec=TaskSpec(container_spec=ContainerSpec(**{"image": "busybox:latest", **spec})),
        status=TaskStatus(state=state),
        desired_state=desired,
        networks_attachments=tuple(NetworkAttachment(network_id=n, network=network(n)) for n in networks),
    )


def network(id: str, driver: str = "overlay") -> Network:
    return Network(id=id, spec=NetworkSpec(name=id, driver=driver, scope="swarm"))


def make_assignments(*tasks: Task, **others: Any) -> Assignments:
    return Assignments(tasks={t.id: t for t in tasks}, **others)


def observed_container(
    id: str = "t1", phase: ContainerPhase = ContainerPhase.CREATED, **fields: Any
) -> ObservedContainer:
    return ObservedContainer(container_id=f"container-of-{id}", phase=phase, **fields)


class FakeLog:
    """Implements the log reader protocol over a list of lines."""

    def __init__(self, lines: list[LogLine]) -> None:
        self._lines = lines

    async def read_batches(self, *, follow: bool = False, tail: int = -1, **_: object) -> LogBatches:
        lines = self._lines if tail < 0 else self._lines[len(self._lines) - tail :]
        if lines:
            yield lines
        if follow:
            yield []


class FakeHost:
    """Runs tasks in memory. `broken` maps a task ID to the error that the next operation on that task raises."""

    def __init__(self) -> None:
        self.containers: dict[str, ObservedContainer] = {}
        self.broken: dict[str, ShoalError] = {}
        self.always_broken: ShoalError | None = None
        self.secrets: dict[str, Secret] = {}
        self.tasks: dict[str, Task] = {}
        self.calls: list[tuple[str, str]] = []
        self.logs: dict[str, list[LogLine]] = {}
        self.concurrency = 0
        self.max_concurrency = 0
        self._events: asyncio.Queue[tuple[str, ObservedContainer | None]] = asyncio.Queue()

    async def create_container(self, task: Task, assignments: Assignments) -> ObservedContainer:
        await self._record_call("prepare", task.id)
        if self.always_broken is not None:
            raise self.always_broken
        self.secrets.update(assignments.secrets)
        self.tasks[task.id] = task
        self.containers.setdefault(task.id, observed_container(task.id))
        return self.containers[task.id]

    async def start(self, task_id: str) -> ObservedContainer:
        await self._record_call("start", task_id)
        return self._update_container(task_id, phase=ContainerPhase.RUNNING, pid=4711)

    async def list_tcp_sockets(self, task_id: str, *, listening: bool) -> list[TcpSocket]:
        return []

    async def forward_ingress_port(self, task_id: str, listener: TcpSocket) -> None:
        await self._record_call("forward", task_id)

    async def list_socket_mounts(self, task_id: str) -> tuple[str, ...]:
        return ()

    async def is_busy(self, task_id: str) -> bool:
        return False

    async def update_project_files(self, task: Task) -> None:
        await self._record_call("deliver", task.id)

    async def refresh_secrets_and_configs(self, task: Task, assignments: Assignments) -> ObservedContainer:
        await self._record_call("renew", task.id)
        self.secrets.update(assignments.secrets)
        self.tasks[task.id] = task
        return self.containers[task.id]

    async def stop(self, task_id: str) -> ObservedContainer | None:
        await self._record_call("stop", task_id)
        if task_id not in self.containers:
            return None
        return self._update_container(task_id, phase=ContainerPhase.EXITED, exit_code=137, pid=0)

    def has_stop_signal(self, task_id: str) -> bool:
        return False

    async def has_memory_for_replacements(self) -> bool:
        return True

    async def kill(self, task_id: str) -> None:
        await self.stop(task_id)

    async def remove(self, task_id: str) -> None:
        await self._record_call("remove", task_id)
        self.containers.pop(task_id, None)

    async def list_containers(self) -> Mapping[str, ObservedContainer]:
        return dict(self.containers)

    async def watch(self) -> AsyncIterator[tuple[str, ObservedContainer | None]]:
        while True:
            yield await self._events.get()

    def log(self, container_id: str) -> LogReader:
        if container_id not in self.logs:
            raise NotFound(f"No such container: {container_id}")
        return FakeLog(self.logs[container_id])

    def change(self, task_id: str, **fields: Any) -> None:
        """Simulate a container state change that the session did not initiate."""
        self._events.put_nowait((task_id, self._update_container(task_id, **fields)))

    def remove_externally(self, task_id: str) -> None:
        """Simulate the external removal of a container."""
        del self.containers[task_id]
        self._events.put_nowait((task_id, None))

    def _update_container(self, task_id: str, **fields: Any) -> ObservedContainer:
        if task_id not in self.containers:
            raise NotFound(f"No such container: {task_id}")
        self.containers[task_id] = msgspec.structs.replace(self.containers[task_id], **fields)
        return self.containers[task_id]

    async def _record_call(self, operation: str, task_id: str) -> None:
        self.calls.append((operation, task_id))
        self.concurrency += 1
        self.max_concurrency = max(self.max_concurrency, self.concurrency)
        await asyncio.sleep(0)
        self.concurrency -= 1
        if (error := self.broken.pop(task_id, None)) is not None:
            raise error


class FixedMembership:
    """Fakes cluster membership with one manager on a UNIX socket. It changes only when a test calls `change_node_id`."""

    def __init__(self, node_id: str, socket: Path) -> None:
        self.node_id = node_id
        self.messages: list[MembershipMessage] = []
        self.refusal = ""
        self._managers = [f"unix://{socket}"]
        self._changed = asyncio.Event()

    def managers(self) -> Sequence[str]:
        return self._managers

    def client_context(self) -> None:
        return None

    def data_path_address(self) -> str:
        return ""

    def cluster_key_digests(self) -> list[str]:
        return []

    def tls_info(self) -> None:
        return None

    def apply_update(self, message: MembershipMessage) -> None:
        self.messages.append(message)

    def set_session_refusal(self, reason: str) -> None:
        self.refusal = reason

    async def wait_for_change(self) -> None:
        await self._changed.wait()

    def change_node_id(self, node_id: str) -> None:
        self.node_id = node_id
        self._changed.set()
        self._changed = asyncio.Event()
