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
from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import ShoalError, Unavailable
from common.model import Task, TaskState, VolumeHome, VolumeState
from common.model.shared import Mount
from common.volumelabels import SLOT_TEMPLATE, placement_labels
from worker.copies.part import VolumeReplicator
from worker.copies.pause import find_writers
from worker.copies.room import FreeSpaceReporter, available_replica_space
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.signals import RecurringEvent
from worker.node.node import Engine
from worker.session.naming import TASK_NAME_LABEL

REPORT_BATCH_DELAY = 0.2  # seconds that news waits for company
HANDOVER_POLL_INTERVAL = (
    0.05  # seconds between looks at whether tasks with a volume have ended: the service is down meanwhile
)
HANDOVER_RETRY_DELAY = 0.5  # the same where something else keeps a volume from moving

BackupStateSource = Callable[[], Mapping[str, VolumeState]]

log = structlog.get_logger()


class TaskVolumes:
    """`run()` for as long as the worker runs, `serve()` during a session. `node_id`: this node's own at present. `saved`:
    what there is to say of volumes' backups."""

    def __init__(
        self, engine: Engine, copies: VolumeReplicator, node_id: Callable[[], str], saved: BackupStateSource = dict
    ) -> None:
        self._engine = engine
        self._replicator = copies
        self._node_id = node_id
        self._get_backup_states = saved
        self._placements: Mapping[str, VolumeHome] = {}  # by volume
        self._tasks: Mapping[str, Task] = {}
        self._placements_changed = asyncio.Event()
        self._wake_waiters: RecurringEvent[None] = (
            RecurringEvent()
        )  # for tasks that wait: new assignments, or the end of earlier tasks
        self._completed_handovers: dict[str, int] = {}  # closings after which all was handed over
        self._handover_errors: dict[str, str] = {}
        self.free_space = FreeSpaceReporter(lambda: available_replica_space(engine.volumes.replicas_dir.parent))

    def set_desired(self, assignments: wire.Assignments) -> wire.Assignments:
        """Take the homes over. Return the assignments with an end to tasks whose volume is at home elsewhere."""
        self._placements = {home.spec.name: home for home in assignments.homes.values()}
        self._replicator.set_desired(assignments.homes, assignments.tasks)
        self._placements_changed.set()
        self._wake_waiters.fire(None)
        elsewhere = {name for name, home in self._placements.items() if home.node_id != self._node_id()}
        gone = {
            id: replace(task, desired_state=TaskState.SHUTDOWN)
            for id, task in (assignments.tasks.items() if elsewhere else ())
            if task.desired_state.order < TaskState.SHUTDOWN.order and not elsewhere.isdisjoint(_pinned_volumes(task))
        }
        self._tasks = {**assignments.tasks, **gone} if gone else assignments.tasks
        return replace(assignments, tasks=self._tasks) if gone else assignments

    async def ensure_ready(self, task: Task, volumes: Iterable[str]) -> None:
        """Return once the task may use these volumes here. Raises Unavailable."""
        followed = _pinned_volumes(task)
        known = [(name, self._placements[name]) for name in volumes if name in self._placements]
        names = [name for name, home in known if name in followed or home.node_id == self._node_id()]
        await self._replicator.ensure_ready(())  # after the daemon's start, nobody knows yet which copies are here
        for name in names:
            self._check_not_lost(self._placements[name])
        await self._replicator.ensure_ready(names)

    async def wait_for_predecessor(self, container: Container) -> None:
        """Return once no earlier task of its slot writes to its volumes any more. Managers do not wait for the end of a task whose node
        they had lost: that node hears of both at once when it is back. Raises Unavailable where the task is to end itself by then."""
        names = [point.name for point in container.record.mounts if point.rw and point.name in self._placements]
        slot = _slot_name(container)
        before = [
            other
            for name in names
            for other in find_writers(self._engine, name)
            if other is not container and _slot_name(other) == slot and self._is_shutting_down(other)
        ]
        if going := [other for other in before if other.is_alive]:
            ended = asyncio.create_task(_wait_for_exit(going))
            ended.add_done_callback(lambda _: self._wake_waiters.fire(None))
            try:
                while not self._is_shutting_down(container):
                    if ended.done():
                        return
                    await self._wake_waiters.next_occurrence()
            finally:
                ended.cancel()
            raise Unavailable("it was ended while it waited for the task before it")

    def _is_shutting_down(self, container: Container) -> bool:
        task = self._tasks.get(container.labels.get(TASK_LABEL, ""))
        return task is None or task.desired_state.order >= TaskState.SHUTDOWN.order

    def _check_not_lost(self, home: VolumeHome) -> None:
        """What was removed here, or lost with a disk, must not begin anew and replace the copies."""
        if home.states and home.node_id == self._node_id() and not self._replicator.states()[home.spec.name].number:
            name = home.spec.name
            raise Unavailable(f"volume {name} is not here any more: a copy takes its place soon", ("volume", name))

    def request_report(self) -> None:
        """A task may have made a volume."""
        self._replicator.changed.set()

    # -- to the managers

    async def serve(self, send: Callable[[wire.Message], Awaitable[None]]) -> None:
        """Tell all, and then what changes."""
        await self._replicator.ensure_ready(())
        told: dict[str, tuple[VolumeState, bool]] = {}
        while True:
            self._replicator.changed.clear()
            now = {name: (state, name in self._placements) for name, state in self._collect_states().items()}
            gone = {name: VolumeState() for name in told.keys() - now.keys()}
            news = {name: state for name, (state, known) in now.items() if told.get(name) != (state, known)}
            if news or gone or not told:
                await send(wire.VolumeStates(states={**gone, **news}))
            told = now
            await self._replicator.changed.wait()
            await asyncio.sleep(REPORT_BATCH_DELAY)

    def _collect_states(self) -> Mapping[str, VolumeState]:
        saved = self._get_backup_states()
        return {
            name: self._merge_state(name, state, saved.get(name, VolumeState()))
            for name, state in self._replicator.states().items()
        }

    def _merge_state(self, name: str, state: VolumeState, saved: VolumeState) -> VolumeState:
        trouble = self._handover_errors.get(name) or state.trouble or saved.trouble
        handed, backed_up = self._completed_handovers.get(name, 0), saved.backed_up
        return replace(
            state, handed=handed, trouble=trouble, backed_up=backed_up, saving=saved.saving, saved=saved.saved
        )

    # -- volumes that move

    async def run(self) -> None:
        """Hand over what is closed, for ever."""
        async with asyncio.TaskGroup() as group:
            under_way: dict[tuple[str, int], asyncio.Task[None]] = {}
            while True:
                self._placements_changed.clear()
                closed = {
                    (name, home.closing): home for name, home in self._placements.items() if self._needs_handover(home)
                }
                for key in under_way.keys() - closed.keys():
                    under_way.pop(key).cancel()
                for key in closed.keys() - under_way.keys():
                    under_way[key] = group.create_task(self._hand_over(closed[key]), name=f"last copy of {key[0]}")
                await self._placements_changed.wait()

    def _needs_handover(self, home: VolumeHome) -> bool:
        return home.closed and bool(home.moving) and home.node_id == self._node_id()

    async def _hand_over(self, home: VolumeHome) -> None:
        name = home.spec.name
        try:
            while True:
                if await self._try_handover(home):
                    break
                await asyncio.sleep(HANDOVER_RETRY_DELAY if self._handover_errors.get(name) else HANDOVER_POLL_INTERVAL)
            self._completed_handovers[name] = home.closing
            log.info("a volume was handed over", volume=name, node=home.moving)
        finally:
            self._handover_errors.pop(name, None)
            self._replicator.changed.set()

    async def _try_handover(self, home: VolumeHome) -> bool:
        """Whether the next home has all of it now."""
        name = home.spec.name
        if name not in {info.name for info in self._engine.volumes.list()}:
            return True
        if users := [container for container in find_writers(self._engine, name) if container.is_alive]:
            others = sorted(container.name for container in users if TASK_LABEL not in container.labels)
            self._record_handover_error(
                name, f"container {', '.join(others)} uses the volume: stop it first" if others else ""
            )
            return False
        try:
            await self._replicator.run_final_sync(name, home.moving)
        except (ShoalError, OSError) as error:
            self._record_handover_error(name, str(error))
            return False
        return True

    def _record_handover_error(self, name: str, trouble: str) -> None:
        if trouble and self._handover_errors.get(name) != trouble:
            log.warning("a volume cannot move yet", volume=name, reason=trouble)
            self._replicator.changed.set()
        self._handover_errors[name] = trouble


async def _wait_for_exit(containers: Iterable[Container]) -> None:
    for container in containers:
        async for _ in container.iter_runs():
            pass


def _slot_name(container: Container) -> str:
    return container.labels.get(TASK_NAME_LABEL, "").rpartition(".")[0]  # of SERVICE.SLOT.ID


def _pinned_volumes(task: Task) -> set[str]:
    """Names of the volumes that the task must not use where they are not at home: all of `shoal up`, else those whose data is cared for."""
    container = task.spec.container_spec if task.spec else None
    follows = COMPOSE_MODE_LABEL in (task.service_annotations or {})
    mounts = container.mounts if container and task.slot else ()
    return {
        SLOT_TEMPLATE.sub(str(task.slot), mount.source) for mount in mounts if follows or _has_placement_labels(mount)
    }


def _has_placement_labels(mount: Mount) -> bool:
    return bool(mount.volume_options and placement_labels(mount.volume_options.labels))
