"""Volumes that have a home in the cluster, as this node's tasks meet them.

A task begins once its volumes may be used here, and ends where their home is another node by now. A volume that moves is handed over once
nobody uses it. What is here of volumes, the managers hear. Copies themselves are worker/copies'.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping

import structlog
from msgspec.structs import replace

from common import wire
from common.compose.names import AS_PROJECT
from common.errors import ShoalError, Unavailable
from common.model import Task, TaskState, VolumeHome, VolumeState
from common.model.shared import Mount
from common.volumelabels import SLOT, wishes
from worker.copies.part import Copies
from worker.copies.pause import users_of
from worker.copies.room import Room, free
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.signals import Signal
from worker.node.node import Engine
from worker.session.naming import TASK

GATHER = 0.2  # seconds that news waits for company
LOOK = 0.05  # seconds between looks at whether tasks with a volume have ended: the service is down meanwhile
AGAIN = 0.5  # the same where something else keeps a volume from moving

SavedVolumes = Callable[[], Mapping[str, VolumeState]]

log = structlog.get_logger()


class TaskVolumes:
    """`run()` for as long as the worker runs, `serve()` during a session. `node_id`: this node's own at present. `saved`:
    what there is to say of volumes' backups."""

    def __init__(self, engine: Engine, copies: Copies, node_id: Callable[[], str], saved: SavedVolumes = dict) -> None:
        self._engine = engine
        self._copies = copies
        self._node_id = node_id
        self._saved = saved
        self._homes: Mapping[str, VolumeHome] = {}  # by volume
        self._tasks: Mapping[str, Task] = {}
        self._news = asyncio.Event()
        self._looks: Signal[None] = Signal()  # for tasks that wait: new assignments, or the end of earlier tasks
        self._handed: dict[str, int] = {}  # closings after which all was handed over
        self._trouble: dict[str, str] = {}
        self.room = Room(lambda: free(engine.volumes.copies.parent))

    def want(self, assignments: wire.Assignments) -> wire.Assignments:
        """Take the homes over. Return the assignments with an end to tasks whose volume is at home elsewhere."""
        self._homes = {home.spec.name: home for home in assignments.homes.values()}
        self._copies.want(assignments.homes, assignments.tasks)
        self._news.set()
        self._looks.fire(None)
        elsewhere = {name for name, home in self._homes.items() if home.node_id != self._node_id()}
        gone = {
            id: replace(task, desired_state=TaskState.SHUTDOWN)
            for id, task in (assignments.tasks.items() if elsewhere else ())
            if task.desired_state.order < TaskState.SHUTDOWN.order and not elsewhere.isdisjoint(_followed(task))
        }
        self._tasks = {**assignments.tasks, **gone} if gone else assignments.tasks
        return replace(assignments, tasks=self._tasks) if gone else assignments

    async def ready(self, task: Task, volumes: Iterable[str]) -> None:
        """Return once the task may use these volumes here. Raises Unavailable."""
        followed = _followed(task)
        known = [(name, self._homes[name]) for name in volumes if name in self._homes]
        names = [name for name, home in known if name in followed or home.node_id == self._node_id()]
        await self._copies.ready(())  # after the daemon's start, nobody knows yet which copies are here
        for name in names:
            self._check_not_lost(self._homes[name])
        await self._copies.ready(names)

    async def alone(self, container: Container) -> None:
        """Return once no earlier task of its slot writes to its volumes any more. Managers do not wait for the end of a task whose node
        they had lost: that node hears of both at once when it is back. Raises Unavailable where the task is to end itself by then."""
        names = [point.name for point in container.record.mounts if point.rw and point.name in self._homes]
        slot = _slot(container)
        before = [
            other
            for name in names
            for other in users_of(self._engine, name)
            if other is not container and _slot(other) == slot and self._is_ending(other)
        ]
        if going := [other for other in before if other.goes_on]:
            ended = asyncio.create_task(_ended(going))
            ended.add_done_callback(lambda _: self._looks.fire(None))
            try:
                while not self._is_ending(container):
                    if ended.done():
                        return
                    await self._looks.future()
            finally:
                ended.cancel()
            raise Unavailable("it was ended while it waited for the task before it")

    def _is_ending(self, container: Container) -> bool:
        task = self._tasks.get(container.labels.get(TASK_LABEL, ""))
        return task is None or task.desired_state.order >= TaskState.SHUTDOWN.order

    def _check_not_lost(self, home: VolumeHome) -> None:
        """What was removed here, or lost with a disk, must not begin anew and replace the copies."""
        if home.states and home.node_id == self._node_id() and not self._copies.states()[home.spec.name].number:
            name = home.spec.name
            raise Unavailable(f"volume {name} is not here any more: a copy takes its place soon", ("volume", name))

    def look_again(self) -> None:
        """A task may have made a volume."""
        self._copies.changed.set()

    # -- to the managers

    async def serve(self, send: Callable[[wire.Message], Awaitable[None]]) -> None:
        """Tell all, and then what changes."""
        await self._copies.ready(())
        told: dict[str, tuple[VolumeState, bool]] = {}
        while True:
            self._copies.changed.clear()
            now = {name: (state, name in self._homes) for name, state in self._states().items()}
            gone = {name: VolumeState() for name in told.keys() - now.keys()}
            news = {name: state for name, (state, known) in now.items() if told.get(name) != (state, known)}
            if news or gone or not told:
                await send(wire.VolumeStates(states={**gone, **news}))
            told = now
            await self._copies.changed.wait()
            await asyncio.sleep(GATHER)

    def _states(self) -> Mapping[str, VolumeState]:
        saved = self._saved()
        return {
            name: self._state(name, state, saved.get(name, VolumeState()))
            for name, state in self._copies.states().items()
        }

    def _state(self, name: str, state: VolumeState, saved: VolumeState) -> VolumeState:
        trouble = self._trouble.get(name) or state.trouble or saved.trouble
        handed, backed_up = self._handed.get(name, 0), saved.backed_up
        return replace(
            state, handed=handed, trouble=trouble, backed_up=backed_up, saving=saved.saving, saved=saved.saved
        )

    # -- volumes that move

    async def run(self) -> None:
        """Hand over what is closed, for ever."""
        async with asyncio.TaskGroup() as group:
            under_way: dict[tuple[str, int], asyncio.Task[None]] = {}
            while True:
                self._news.clear()
                closed = {(name, home.closing): home for name, home in self._homes.items() if self._is_leaving(home)}
                for key in under_way.keys() - closed.keys():
                    under_way.pop(key).cancel()
                for key in closed.keys() - under_way.keys():
                    under_way[key] = group.create_task(self._hand_over(closed[key]), name=f"last copy of {key[0]}")
                await self._news.wait()

    def _is_leaving(self, home: VolumeHome) -> bool:
        return home.closed and bool(home.moving) and home.node_id == self._node_id()

    async def _hand_over(self, home: VolumeHome) -> None:
        name = home.spec.name
        try:
            while True:
                if await self._is_handed(home):
                    break
                await asyncio.sleep(AGAIN if self._trouble.get(name) else LOOK)
            self._handed[name] = home.closing
            log.info("a volume was handed over", volume=name, node=home.moving)
        finally:
            self._trouble.pop(name, None)
            self._copies.changed.set()

    async def _is_handed(self, home: VolumeHome) -> bool:
        """Whether the next home has all of it now."""
        name = home.spec.name
        if name not in {info.name for info in self._engine.volumes.list()}:
            return True
        if users := [container for container in users_of(self._engine, name) if container.goes_on]:
            others = sorted(container.name for container in users if TASK_LABEL not in container.labels)
            self._tell(name, f"container {', '.join(others)} uses the volume: stop it first" if others else "")
            return False
        try:
            await self._copies.last_copy(name, home.moving)
        except (ShoalError, OSError) as error:
            self._tell(name, str(error))
            return False
        return True

    def _tell(self, name: str, trouble: str) -> None:
        if trouble and self._trouble.get(name) != trouble:
            log.warning("a volume cannot move yet", volume=name, reason=trouble)
            self._copies.changed.set()
        self._trouble[name] = trouble


async def _ended(containers: Iterable[Container]) -> None:
    for container in containers:
        async for _ in container.runs():
            pass


def _slot(container: Container) -> str:
    return container.labels.get(TASK, "").rpartition(".")[0]  # of SERVICE.SLOT.ID


def _followed(task: Task) -> set[str]:
    """Names of the volumes that the task must not use where they are not at home: all of `shoal up`, else those whose data is cared for."""
    container = task.spec.container_spec if task.spec else None
    follows = AS_PROJECT in (task.service_annotations or {})
    mounts = container.mounts if container and task.slot else ()
    return {SLOT.sub(str(task.slot), mount.source) for mount in mounts if follows or _is_cared_for(mount)}


def _is_cared_for(mount: Mount) -> bool:
    return bool(mount.volume_options and wishes(mount.volume_options.labels))
