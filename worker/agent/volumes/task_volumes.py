"""Coordinates this node's tasks with volume placements, and reports the state of local volumes to the managers.

A task starts only when its volumes are usable here, and is shut down when their primary moves to another node. A volume that is
being moved is handed over once no container uses it. Replication itself is in worker/storage/replication.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from datetime import datetime

import structlog
from msgspec.structs import replace

from common.aio.keyed_tasks import KeyedTasks
from common.aio.supervise import describe_failure
from common.aio.timeouts import wait_event
from common.compose.runtime_policy import runtime_policy
from common.errors import Unavailable
from common.model import EPOCH, NodeDescription, Task, TaskState, VolumePlacement, VolumeState
from common.model.stop_reason import StopReason
from common.model.task import has_time_for_requests
from common.model.volume_placement import MOVE_BLOCKED
from common.project_paths import root_volume_around
from common.protocol import wire
from common.specs.bind_mounts import can_hold_data
from common.specs.volume_labels import mount_placement_labels
from common.specs.volume_names import SLOT_TEMPLATE
from worker.agent.volumes.anonymous_volume_report import AnonymousVolumeReporter
from worker.agent.volumes.anonymous_volumes import find_moved_volumes
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.waiters import RecurringEvent
from worker.storage.replication.free_space import FreeSpaceReporter, available_replica_space
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumeStore

REPORT_BATCH_DELAY = 0.2  # seconds
PROGRESS_REPORT_INTERVAL = (
    10.0  # seconds; below the shortest failover timeout, so that a failover knows each replica's age
)
HANDOVER_POLL_INTERVAL = 0.05  # seconds; short, because the service is down during a handover
HANDOVER_RETRY_DELAY = 0.5  # seconds, after an error

log = structlog.get_logger()


class TaskVolumes:
    """Gates tasks on their volumes. Run `hand_over_moving_volumes` once, and `stream_volume_states` for each session."""

    def __init__(
        self,
        volumes: LocalVolumeStore,
        quiescer: VolumeQuiescer,
        replicator: VolumeReplicator,
        node_id: Callable[[], str],
        get_backup_states: Callable[[], Mapping[str, VolumeState]] = dict,
        get_accepted_timeout_changes: Callable[[], Mapping[str, datetime]] = dict,
        get_promise_durations: Callable[[], Mapping[str, int]] = dict,
    ) -> None:
        self._volumes = volumes
        self._quiescer = quiescer
        self._replicator = replicator
        self._node_id = node_id
        self._get_backup_states = get_backup_states
        self._get_accepted_timeout_changes = get_accepted_timeout_changes
        self._get_promise_durations = get_promise_durations
        self._placements: Mapping[str, VolumePlacement] = {}  # by volume name
        self._tasks: Mapping[str, Task] = {}
        self._placements_changed = asyncio.Event()
        # fires on new assignments and when predecessors exit
        self._wake_waiters: RecurringEvent[None] = RecurringEvent()
        self._completed_handovers: dict[str, int] = {}  # `close_count` of each volume's last completed handover
        self._handover_errors: dict[str, str] = {}
        self.anonymous_volumes = AnonymousVolumeReporter(volumes, quiescer.find_writers)
        self.free_space = FreeSpaceReporter(lambda: available_replica_space(volumes.replicas_dir.parent))

    def set_desired(self, assignments: wire.Assignments) -> wire.Assignments:
        """Apply the placements. Return the assignments, with tasks set to SHUTDOWN if their volume's primary is another node."""
        self._placements = {placement.spec.name: placement for placement in assignments.homes.values()}
        self._forget_finished_handovers()
        self._replicator.set_desired(assignments.homes, assignments.tasks)
        self._placements_changed.set()
        self._wake_waiters.fire(None)
        remote = {name for name, placement in self._placements.items() if placement.primary != self._node_id()}
        evicted = {
            id: replace(task, desired_state=TaskState.SHUTDOWN, stop_reason=StopReason.VOLUME_NOT_LOCAL.value)
            for id, task in (assignments.tasks.items() if remote else ())
            if task.desired_state.order < TaskState.SHUTDOWN.order and not remote.isdisjoint(_pinned_volumes(task))
        }
        self._tasks = {**assignments.tasks, **evicted} if evicted else assignments.tasks
        return replace(assignments, tasks=self._tasks) if evicted else assignments

    def find_placement(self, name: str) -> VolumePlacement | None:
        """Return the volume's placement if it involves this node."""
        return self._placements.get(name)

    async def ensure_ready(self, task: Task, volumes: Iterable[str]) -> None:
        """Wait until the task may use these volumes on this node. Raises Unavailable."""
        pinned, volumes = _pinned_volumes(task), [*volumes]
        for name in volumes:
            if name not in pinned and name in self._placements:
                await self._wait_for_cutover(name)
        placed = [(name, self._placements[name]) for name in volumes if name in self._placements]
        names = [name for name, placement in placed if name in pinned or placement.primary == self._node_id()]
        names += find_moved_volumes(task, self._placements.values()).values()
        if not names:
            return  # the task must start even while replication is failing
        await self._replicator.ensure_ready(names)

    async def _wait_for_cutover(self, name: str) -> None:
        """Hold back a task that does not follow the volume, such as a backup agent, while the data leaves this node.

        The task waits even if it is shut down meanwhile: rejecting it would end a service that has no restart policy.
        """
        while (placement := self._placements.get(name)) and self._needs_handover(placement):
            await self._wake_waiters.next_occurrence()
        await self._replicator.ensure_demoted(name)

    async def wait_for_predecessor(self, container: Container) -> None:
        """Wait until no task that is being shut down writes to the container's volumes or host paths.

        A node receives the old task's stop and the new task together if the service was renamed, or if the node was unreachable.
        A task that has time for its requests does not count: it starts first, so it already shares the data with its replacement.
        Raises Unavailable if the waiting task is itself shut down.
        """
        predecessors = [
            other
            for other in self._find_data_writers(container)
            if other is not container and TASK_LABEL in other.labels and self._is_shutting_down(other)
        ]
        for predecessor in predecessors:
            if predecessor.is_alive:
                await self._wait_for_writer(container, predecessor)

    async def _wait_for_writer(self, container: Container, writer: Container) -> None:
        exited = asyncio.create_task(_wait_for_exit(writer))
        exited.add_done_callback(lambda _: self._wake_waiters.fire(None))
        try:
            while not self._is_shutting_down(container):
                if exited.done() or self._has_time_for_requests(writer):
                    return
                await self._wake_waiters.next_occurrence()
        finally:
            exited.cancel()
        raise Unavailable("the task was shut down while waiting for its predecessor to exit")

    def _has_time_for_requests(self, container: Container) -> bool:
        task = self._tasks.get(container.labels[TASK_LABEL])
        return task is not None and has_time_for_requests(task)

    def _find_data_writers(self, container: Container) -> Iterator[Container]:
        """Yield the containers that write to data which keeps the container's task on this node."""
        task = self._tasks.get(container.labels.get(TASK_LABEL, ""))
        retains_data = task is not None and runtime_policy(task.service_annotations).retains_data
        for point in container.record.mounts:
            if not point.rw:
                continue
            if point.type == "volume" and (retains_data or point.name in self._placements):
                yield from self._quiescer.find_writers(point.name)
                yield from self._find_writers_through_root(point.name)
            elif point.type == "bind" and retains_data and can_hold_data(point.source):
                yield from self._quiescer.find_host_path_writers(point.source)

    def _find_writers_through_root(self, name: str) -> Iterator[Container]:
        """Yield the containers that predate a project path's volume, and still have that path in the volume of `.`."""
        root = root_volume_around(name)
        if not root or root not in self._volumes.names():
            return
        for writer in self._quiescer.find_writers(root):
            if all(point.name != name for point in writer.record.mounts):
                yield writer

    def _is_shutting_down(self, container: Container) -> bool:
        task = self._tasks.get(container.labels.get(TASK_LABEL, ""))
        return task is None or task.desired_state.order >= TaskState.SHUTDOWN.order

    def is_service_active(self, service_id: str) -> bool:
        """Return whether this node has a task of the service that is not being shut down."""
        tasks = (task for task in self._tasks.values() if task.service_id == service_id)
        return any(task.desired_state.order < TaskState.SHUTDOWN.order for task in tasks)

    def request_report(self) -> None:
        """Trigger a state report, because a task may have created a volume."""
        self._replicator.changed.set()

    # -- reporting

    def describe(self, node: NodeDescription) -> NodeDescription:
        node = self.anonymous_volumes.describe(node)
        return replace(node, volume_copies=self._replicator.roles.inventory.report())

    async def stream_volume_states(self, send: Callable[[wire.Message], Awaitable[None]]) -> None:
        """Send the state of all volumes, and then each change.

        Every report costs a Raft write, and a busy volume's snapshot time and size change with each sync. Such changes wait for the next
        multiple of PROGRESS_REPORT_INTERVAL on the wall clock, so that a manager commits those of all its nodes together.
        """
        await self._replicator.ensure_ready(())
        sent: dict[str, tuple[VolumeState, bool]] = {}
        progress_due: float | None = None  # monotonic; set while changes are held back
        while True:
            self._replicator.changed.clear()
            current = {name: (state, name in self._placements) for name, state in self.collect_volume_states().items()}
            removed = {name: VolumeState() for name in sent.keys() - current.keys()}
            changed = {name: state for name, (state, placed) in current.items() if sent.get(name) != (state, placed)}
            is_due = progress_due is not None and time.monotonic() >= progress_due
            if not sent or _without_progress(sent) != _without_progress(current) or (changed and is_due):
                await send(wire.VolumeStates(states={**removed, **changed}))
                sent, progress_due = current, None
            elif not changed:
                progress_due = None
            elif progress_due is None:
                progress_due = time.monotonic() + -time.time() % PROGRESS_REPORT_INTERVAL
            if await wait_event(progress_due and progress_due - time.monotonic(), self._replicator.changed):
                await asyncio.sleep(REPORT_BATCH_DELAY)

    def collect_volume_states(self) -> Mapping[str, VolumeState]:
        backups = self._get_backup_states()
        promises = self._get_promise_durations()
        return {
            name: self._merge_state(name, state, backups.get(name, VolumeState()), promises.get(name, 0))
            for name, state in self._replicator.volume_states().items()
        }

    def _merge_state(self, name: str, state: VolumeState, backup: VolumeState, promise_seconds: int) -> VolumeState:
        state = self._block_move_if_in_use(name, state)
        error = self._handover_errors.get(name) or state.error or backup.error
        handover, backed_up = self._completed_handovers.get(name, 0), backup.backed_up_at
        return replace(
            state,
            handoff_count=handover,
            error=error,
            backed_up_at=backed_up,
            backup_started_at=backup.backup_started_at,
            backup_percent=backup.backup_percent,
            backup_waits_for=backup.backup_waits_for,
            accepted_timeout_change=self._get_accepted_timeout_changes().get(name, EPOCH),
            promise_seconds=promise_seconds if state.taken_at != EPOCH else 0,
        )

    # -- planned moves

    def _block_move_if_in_use(self, name: str, state: VolumeState) -> VolumeState:
        if state.move is not None and (error := self._describe_standalone_writers(name)):
            return replace(state, move=replace(state.move, phase=MOVE_BLOCKED), error=error)
        return state

    def _describe_standalone_writers(self, name: str) -> str:
        """Return an error if containers that the managers cannot stop write to the volume, or else ""."""
        writers = self._quiescer.find_writers(name)
        names = sorted(writer.name for writer in writers if writer.is_alive and TASK_LABEL not in writer.labels)
        return f"the volume is in use by container {', '.join(names)}: stop it first" if names else ""

    async def hand_over_moving_volumes(self) -> None:
        """Hand over each volume that the managers have closed for a move."""
        async with asyncio.TaskGroup() as group:
            handovers = KeyedTasks("hand over volume", self._hand_over)
            while True:
                self._placements_changed.clear()
                closed = filter(self._needs_handover, self._placements.values())
                handovers.set_keys(group, {(placement.spec.name, placement.close_count) for placement in closed})
                await self._placements_changed.wait()

    def _needs_handover(self, placement: VolumePlacement) -> bool:
        return placement.closed and bool(placement.move_target) and placement.primary == self._node_id()

    async def _hand_over(self, key: tuple[str, int]) -> None:
        name, close_count = key
        if (placement := self._placements.get(name)) is None or placement.close_count != close_count:
            return
        try:
            while not await self.try_handover(placement):  # noqa: ASYNC110 (retries)
                await asyncio.sleep(HANDOVER_RETRY_DELAY if self._handover_errors.get(name) else HANDOVER_POLL_INTERVAL)
            log.info("volume handover completed", volume=name, node=placement.move_target)
        finally:
            self._handover_errors.pop(name, None)
            self._replicator.changed.set()
        await asyncio.Future()  # keep the key until the move ends, so that the handover is not repeated

    async def try_handover(self, placement: VolumePlacement) -> bool:
        """Run the final sync if no container uses the volume. Return whether the next primary now has all its data."""
        name = placement.spec.name
        if name not in {info.name for info in self._volumes.list()}:
            self._completed_handovers[name] = placement.close_count
            return True
        if any(container.is_alive for container in self._quiescer.find_writers(name)):
            self._record_handover_error(name, self._describe_standalone_writers(name))
            return False
        try:
            await self._replicator.run_final_sync(name, placement.move_target)
        except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
            self._record_handover_error(name, describe_failure(error))
            return False
        self._completed_handovers[name] = placement.close_count
        return True

    def _forget_finished_handovers(self) -> None:
        """Stop reporting the handovers of moves that have ended.

        A placement that is created again or restored from a backup reuses close counts, so a later move would skip its final sync.
        """
        for name, close_count in [*self._completed_handovers.items()]:
            placement = self._placements.get(name)
            if placement is None or not self._needs_handover(placement) or placement.close_count != close_count:
                del self._completed_handovers[name]
                self._replicator.changed.set()

    def _record_handover_error(self, name: str, error: str) -> None:
        if error and self._handover_errors.get(name) != error:
            log.warning("volume handover failed, retrying", volume=name, reason=error)
            self._replicator.changed.set()
        self._handover_errors[name] = error


async def _wait_for_exit(container: Container) -> None:
    async for _ in container.iter_runs():
        pass


def _pinned_volumes(task: Task) -> set[str]:
    """Return the volumes that the task may use only on their primary.

    In a `shoal up` project, all volumes are pinned. Elsewhere, only those with Shoal's volume labels are.
    """
    container = task.spec.container_spec if task.spec else None
    retains_data = runtime_policy(task.service_annotations).retains_data
    mounts = container.mounts if container and task.slot else ()
    return {
        SLOT_TEMPLATE.sub(str(task.slot), mount.source)
        for mount in mounts
        if retains_data or mount_placement_labels(mount)
    }


def _without_progress(states: Mapping[str, tuple[VolumeState, bool]]) -> dict[str, object]:
    """Reduce each snapshot time and size to whether there is one, which leaves the parts of the states that managers act on."""
    return {
        name: (
            replace(state, taken_at=EPOCH, logical_time=EPOCH, size=0),
            state.taken_at != EPOCH,
            state.size > 0,
            placed,
        )
        for name, (state, placed) in states.items()
    }
