"""Simulates a worker with the real volume store, replica store, promotion logic and task gates, on a temporary directory.

Containers and the transfer of data are simulated. The database is a text file with one row per line.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, cast

from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.ids import random_hex_id
from common.model import NodeDescription, Service, Task, TaskState, VolumePlacement, VolumeState
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from tests.harness.storage import create_quiescer
from worker.agent.volumes.salvage import SalvageVolumes
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.agent.volumes.volume_removal import VolumeRemover
from worker.host.events import EventBus
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit
from worker.storage.replication.replicator import VolumeReplicator
from worker.storage.replication.schedule import SLOW_SYNC_INTERVAL
from worker.storage.replication.sync import VolumeSyncResult
from worker.volumes.base import labels_for_replica
from worker.volumes.history import VolumeHistory
from worker.volumes.local import LocalVolumeStore

VOLUME = "shop_data"
ROWS_FILE = "rows"


class DirectReplicator(VolumeReplicator):
    """Syncs by copying the file to the other machine's replica store, instead of through the peer port."""

    find_peer: Callable[[str], DirectReplicator | None]
    clock: Callable[[], datetime]

    async def sync_periodically(self, placement: VolumePlacement, last_syncs: dict[tuple[str, int], datetime]) -> None:
        for id in self._sync_destinations(placement):
            last = last_syncs.get((id, placement.epoch))
            is_due = (
                last is None
                or id == placement.move_target
                or (self.clock() - last).total_seconds() >= SLOW_SYNC_INTERVAL
            )
            if is_due and await self.roles.prepare_for_sync(placement):
                error = await self._try_sync(self._grouping.get(VOLUME), [placement], [id])
                if not error:
                    last_syncs[id, placement.epoch] = self.clock()

    async def _sync_replicas(
        self, members: Sequence[VolumePlacement], node_ids: Sequence[str], *, blocks_services: bool = False
    ) -> dict[str, VolumeSyncResult]:
        (placement,) = members
        info, failed = self._volumes.get(VOLUME), {}
        history = self._volumes.read_history(VOLUME)
        metadata = ReplicaMetadata(
            history=await self._volumes.record_snapshot(VOLUME, self.clock()),
            id=random_hex_id()[:16],
            lineage=self._volumes.ensure_identity(VOLUME).lineage,
            epoch=placement.epoch,
            taken_at=self.clock(),
            labels=labels_for_replica(info),
        )
        for id in node_ids:
            try:
                if (peer := self.find_peer(id)) is None:
                    raise Unavailable("the node is unreachable")
                await peer.receive(self._node_id(), Path(info.mountpoint), metadata, history)
            except ShoalError as error:
                failed[id] = error
        return {VOLUME: VolumeSyncResult(metadata.taken_at, 0, failed, None)}

    async def _fetch_primary_history(self, placement: VolumePlacement) -> VolumeHistory:
        if (peer := self.find_peer(placement.primary)) is None:
            raise Unavailable("the node is unreachable")
        return peer.roles.find_history(VOLUME)

    async def receive(self, sender: str, source: Path, metadata: ReplicaMetadata, history: VolumeHistory) -> None:
        self.require_primary(VOLUME, sender)
        await self.begin_sync(VOLUME, metadata.lineage, history)
        if self._placements[VOLUME].epoch != metadata.epoch:
            raise Unavailable("the primary has changed")
        shutil.rmtree(data := self._replica_store.data_dir(VOLUME), ignore_errors=True)
        shutil.copytree(source, data)
        await self._replica_store.commit(VOLUME, metadata.id, ReplicaSyncCommit(metadata=metadata, passes=[]))


class SimulatedMachine:
    """Holds a host's disk, and its daemon while it is powered on. `node_id` changes each time the host joins the cluster."""

    def __init__(
        self, name: str, disk: Path, find_peer: Callable[[str], DirectReplicator | None], clock: Callable[[], datetime]
    ) -> None:
        self.name, self.disk, self.node_id, self.is_on = name, disk, "", False
        self.running: set[str] = set()  # task IDs
        self._find_peer, self._clock = find_peer, clock

    async def boot(self) -> None:
        self.volumes = LocalVolumeStore(DaemonSettings(root=self.disk), EventBus())
        await self.volumes.load_and_recover()
        quiescer = create_quiescer(self.volumes)
        self.replicator = DirectReplicator(self.volumes, quiescer, cast(Any, None), lambda: self.node_id)
        self.replicator.find_peer, self.replicator.clock = self._find_peer, self._clock
        await self.replicator.load()
        self._task_volumes = TaskVolumes(self.volumes, quiescer, self.replicator, lambda: self.node_id)
        self._remover = VolumeRemover(self.volumes, lambda: self.node_id)
        self._last_syncs: dict[tuple[str, int], datetime] = {}
        self.is_on = True

    def power_off(self) -> None:
        self.is_on, self.running = False, set()

    @property
    def rows_path(self) -> Path:
        return Path(self.volumes.get(VOLUME).mountpoint) / ROWS_FILE

    def read_stored_rows(self) -> set[int]:
        """Return the rows in any volume or replica on the disk."""
        return {int(row) for path in self.disk.rglob(ROWS_FILE) for row in path.read_text().split()}

    async def salvage(self, job: Service) -> None:
        def read_files() -> dict[Path, str]:
            return {path: path.read_text() for path in self.disk.rglob(ROWS_FILE)}

        before = read_files()
        copies = SalvageVolumes(self.volumes, lambda _: True)
        task = Task(id="salvage", service_id=job.id, salvage=job.salvage)
        async with copies.prepare(task, job.spec.task_template.container_spec.mounts) as mounts:
            original = Path(self.volumes.get(job.salvage.mounts[0].copy_of).mountpoint) / ROWS_FILE
            copy = Path(self.volumes.get(mounts[0].source).mountpoint) / ROWS_FILE
            assert read_files().get(copy) == before.get(original), "the copy differs from the set-aside data"
            copy.write_text("")
        await copies.remove(task.id)
        assert read_files() == before, "a salvage has changed other data, or left its copy behind"

    def describe(self, base: NodeDescription) -> NodeDescription:
        return self._task_volumes.describe(self._remover.describe(replace(base, from_backup=False)))

    def volume_state(self) -> VolumeState:
        return self._task_volumes.collect_volume_states().get(VOLUME, VolumeState())

    async def apply(self, assignments: Assignments) -> list[tuple[Task, TaskState]]:
        """Act on the assignments once, and return the new task states."""
        tasks = self._task_volumes.set_desired(assignments).tasks
        for id in [*self.running]:
            if id not in tasks or tasks[id].desired_state.order > TaskState.RUNNING.order:
                self.running.remove(id)
                await self.volumes.release(VOLUME, id)
        placement = next(iter(assignments.homes.values()), None)
        if placement is not None:
            await self._apply_placement(placement)
        self._remover.set_desired(assignments, confirmed=True)
        await self._remover.process_requests()
        updates = [(task, await self._advance_task(task, placement)) for task in tasks.values()]
        return [(task, state) for task, state in updates if state.order > task.status.state.order]

    async def _apply_placement(self, placement: VolumePlacement) -> None:
        with suppress(ShoalError):  # the daemon retries
            await self.replicator.apply_placement(placement)
            await self.replicator.sync_periodically(placement, self._last_syncs)
            is_leaving = placement.closed and placement.move_target and placement.primary == self.node_id
            if is_leaving and not self.running and self.volume_state().handoff_count != placement.close_count:
                await self._task_volumes.try_handover(placement)

    async def _advance_task(self, task: Task, placement: VolumePlacement | None) -> TaskState:
        if task.status.state.terminal:
            return task.status.state
        if task.desired_state.order > TaskState.RUNNING.order:
            return TaskState.SHUTDOWN
        if task.id in self.running:
            return TaskState.RUNNING
        if task.desired_state is TaskState.READY:
            return TaskState.READY
        if placement and placement.primary == self.node_id and self.replicator.roles.awaits_managers(placement):
            return TaskState.PREPARING if task.status.state.order < TaskState.RUNNING.order else TaskState.FAILED
        try:
            await self._task_volumes.ensure_ready(task, [VOLUME])
        except ShoalError:
            return TaskState.REJECTED if task.status.state.order < TaskState.RUNNING.order else TaskState.FAILED
        assert task.spec is not None
        assert task.spec.container_spec is not None
        options = task.spec.container_spec.mounts[0].volume_options
        labels = options.labels if options else {}
        self.volumes.label_restored_volume(VOLUME, labels)
        await self.volumes.create(VOLUME, labels=labels)
        await self.volumes.acquire(VOLUME, task.id)
        self.rows_path.touch()
        self.running.add(task.id)
        return TaskState.RUNNING
