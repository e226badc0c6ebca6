"""The real TaskHost: tasks' containers through the engine, found again by their labels."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext, suppress

import msgspec

from common.errors import Conflict, NotFound
from common.model import PortConfig, Task
from common.wire import Assignments
from worker.engine.container.container import TASK_LABEL, Container
from worker.lease.lease import Lease
from worker.node.node import Engine
from worker.runtime.base import LogReader
from worker.session import translate
from worker.session.aside import Aside
from worker.session.base import Phase, Seen
from worker.session.description import describe
from worker.session.files import TaskFiles
from worker.session.homes import TaskVolumes
from worker.session.hooks import HOOKED, Hooks
from worker.session.images import bring_images
from worker.session.keeping import Keeping
from worker.session.last_words import last_words
from worker.session.naming import take_name
from worker.session.templates import context, task_name

ACTIONS = ("start", "die", "destroy", HOOKED)  # events after which a container looks different; health's have a suffix


class ContainerHost:
    """Knows each task's container by the label that it carries; `observe()` before anything else."""

    def __init__(self, engine: Engine, lease: Lease, volumes: TaskVolumes | None = None) -> None:
        self._engine = engine
        self._lease = lease
        self._volumes = volumes
        self._containers = engine.containers
        self._hooks = Hooks(engine)
        self._aside = Aside(self._hooks)
        self._keeping = Keeping(engine.containers, engine.volumes)
        self._files = TaskFiles(engine.settings.state / "tasks")
        self._ids: dict[str, str] = {}
        self._observed = 0

    async def observe(self) -> Mapping[str, Seen]:
        self._observed = time.time_ns()
        self._ids = {
            container.labels[TASK_LABEL]: container.id
            for container in self._containers.list()
            if TASK_LABEL in container.labels
        }
        for task_id in self._files.tasks():
            if task_id not in self._ids:
                self._files.remove(task_id)
        for id in self._ids.values():
            self._hooks.resume(self._containers.get(id))
        return {task_id: self._look(id) for task_id, id in self._ids.items()}

    async def prepare(self, task: Task, assignments: Assignments) -> Seen:
        if task.id in self._ids:
            return self._look(self._ids[task.id])
        await bring_images(self._engine, task, assignments)
        task = _with_networks(task, assignments)
        for attachment in task.networks_attachments:
            if attachment.network is not None and attachment.network.spec.driver not in ("host", "null"):
                await self._engine.networks.ensure(attachment.network, patient=True)
        node = describe(self._engine.settings)
        mine = context(task, node)
        host_config = translate.host_config(task, mine)
        if self._volumes is not None:
            mounts = host_config.mounts or ()
            await self._volumes.ready(task, [mount.source for mount in mounts if mount.type == "volume"])
        files = self._files.write(task, assignments, node)
        try:
            container = await self._containers.create(
                task_name(task),
                translate.container_config(task, mine),
                host_config,
                translate.networking(task),
                files,
                self._keeping.heritage(task, assignments),
            )
        except BaseException:
            self._files.remove(task.id)
            raise
        self._ids[task.id] = container.id
        if self._volumes is not None:
            self._volumes.look_again()
        return self._look(container.id)

    async def start(self, task_id: str) -> Seen:
        id = self._id(task_id)
        container = self._containers.get(id)
        if self._volumes is not None:
            await self._volumes.alone(container)
        await self._lease.begin(container)
        take_name(self._containers, container)
        if await self._containers.start(id):
            self._hooks.started(container)
        await self._lease.check(container)
        return await self._hear(self._look(id))

    async def renew(self, task: Task, assignments: Assignments) -> Seen:
        id = self._id(task.id)
        if await self._files.renew(task, assignments, describe(self._engine.settings)):
            with suppress(Conflict):  # it does not run, and reads them when it starts
                await self._containers.kill(id, translate.container_spec(task).on_change)
            self._files.told(task.id)
        return await self._hear(self._look(id))

    async def stop(self, task_id: str) -> Seen | None:
        try:
            container = self._containers.get(self._id(task_id))
            async with container.lock:
                pass  # a start that is under way gets to its run, which can be stopped
            await self._hooks.before_stop(container)
            await self._containers.end(container.id)
            return await self._hear(self._look(self._id(task_id)))
        except NotFound:
            return None

    async def remove(self, task_id: str) -> None:
        if (id := self._ids.get(task_id)) is not None:
            with suppress(NotFound):
                await self._keeping.remove(self._containers.get(id))
            self._ids.pop(task_id, None)
            self._hooks.forget(id)
        self._files.remove(task_id)

    async def watch(self) -> AsyncIterator[tuple[str, Seen | None]]:
        """Follows the engine's events; where they come too fast to follow, looks at all containers anew."""
        since = self._observed
        while True:
            async for event in self._engine.events.subscribe(since_nano=since):
                task_id = event.actor.attributes.get(TASK_LABEL, "")
                if task_id and (event.action in ACTIONS or event.action.startswith("health_status")):
                    seen = self._now(task_id, event.actor.id)
                    yield task_id, await self._hear(seen) if seen is not None else None
            since = time.time_ns()
            for task_id, id in list(self._ids.items()):
                yield task_id, self._now(task_id, id)
            await asyncio.sleep(0)

    def attend(self, lead: Callable[[str, Seen], Awaitable[None]]) -> None:
        async def led(container: Container) -> None:
            with suppress(NotFound):
                await lead(container.labels[TASK_LABEL], self._look(container.id))

        def company(container: Container) -> AbstractAsyncContextManager[None]:
            ours = self._ids.get(container.labels.get(TASK_LABEL, "")) == container.id
            return self._aside.taken(container, led) if ours and container.running else nullcontext()

        self._containers.accompanied(company)

    def log(self, container_id: str) -> LogReader:
        return self._containers.logs(container_id)

    def _id(self, task_id: str) -> str:
        if task_id not in self._ids:
            raise NotFound(f"task {task_id} has no container", ("task", task_id))
        return self._ids[task_id]

    def _now(self, task_id: str, id: str) -> Seen | None:
        try:
            return self._look(id)
        except NotFound:
            if self._ids.get(task_id) == id:
                del self._ids[task_id]
            return None

    async def _hear(self, seen: Seen) -> Seen:
        """With the last words of a container that failed, or whose health check fails."""
        if seen.phase is not Phase.EXITED and seen.health != "unhealthy":
            return seen
        try:
            container = self._containers.get(seen.container_id)
            return msgspec.structs.replace(seen, last_words=await last_words(container.state, self.log(container.id)))
        except NotFound:
            return seen

    def _look(self, id: str) -> Seen:
        container = self._containers.get(id)
        state, health = container.state, container.state.health.status if container.state.health is not None else ""
        aside = container.goes_on and container in self._aside  # a stop itself makes health checks fail
        if aside or (health != "unhealthy" and self._hooks.pending(container)):
            health = "starting"
        return Seen(
            container_id=id,
            phase=Phase.CREATED if state.status == "created" else Phase.RUNNING if container.goes_on else Phase.EXITED,
            pid=state.pid,
            exit_code=state.exit_code,
            health=health,
            oom_killed=state.oom_killed,
            ports=self._ports(id),
            web_port=_only_port(container.config.exposed_ports),
            failure=self._hooks.failure(container),
            ended=self._lease.reason(container),
        )

    def _ports(self, id: str) -> tuple[PortConfig, ...]:
        """Host-mode ports as they are bound; only where the sandbox is there."""
        sandbox = self._engine.networks.sandbox(id)
        if sandbox is None:
            return ()
        return tuple(
            PortConfig(
                protocol=name.partition("/")[2],
                target_port=int(name.partition("/")[0]),
                published_port=number,
                publish_mode="host",
            )
            for name, bindings in sandbox.ports.items()
            for number in dict.fromkeys(int(binding.host_port) for binding in bindings or ())
        )


def _only_port(exposed: Iterable[str]) -> int:
    """The TCP port, where there is one alone: that is where web addresses lead."""
    numbers = [name.removesuffix("/tcp") for name in exposed if name.endswith("/tcp")]
    return int(numbers[0]) if len(numbers) == 1 and numbers[0].isdecimal() else 0


def _with_networks(task: Task, assignments: Assignments) -> Task:
    attachments = tuple(
        msgspec.structs.replace(a, network=assignments.networks.get(a.network_id, a.network))
        for a in task.networks_attachments
    )
    return msgspec.structs.replace(task, networks_attachments=attachments)
