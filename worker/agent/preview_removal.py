"""Deletes what a removed preview has left on this node: volumes, replicas from moves, archived logs, images and build caches.

Everything is selected by the preview's ID, because a new preview may have its name by the time that the request arrives.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from common.aio.backoff import Backoff
from common.aio.duties import attempt_duty, duty_ledger
from common.aio.timeouts import wait_event
from common.compose.names import STACK_LABEL
from common.errors import Conflict, NotFound, ShoalError
from common.model import NodeDescription, Task
from common.model.duty import Duty
from common.preview_data import read_preview_id, removal_request_id
from common.protocol.wire import Assignments
from common.volume_retention import is_deleted_with_preview
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.log_archive import TaskLogArchive
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.base import VolumeInfo
from worker.volumes.local import LocalVolumeStore

RETRY_BACKOFF = (0.05, 5.0)  # initial and maximum seconds
FORMER_VOLUME_TIMEOUT = 60.0  # seconds that a task waits for the deletion of a removed preview's volume
FORMER_VOLUME_POLL_INTERVAL = 0.1

log = structlog.get_logger()


@dataclass(eq=False)
class PreviewDataRemover:
    """Processes the removal requests of previews. As a reporter, it must follow those that describe the volumes."""

    volumes: LocalVolumeStore
    replicator: VolumeReplicator
    logs: TaskLogArchive
    remove_images: Callable[[str, str], Awaitable[None]]  # takes the stack and the preview's ID
    list_containers: Callable[[], Iterable[Container]]
    request_report: Callable[[], None]

    def __post_init__(self) -> None:
        self.requested_ids: set[str] = set()  # of previews
        self._completed_ids: set[str] = set()
        self._assignments = Assignments()
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if not confirmed:
            return
        if assignments.volumes is not self._assignments.volumes:
            self.requested_ids = {read_preview_id(each.spec.labels) for each in assignments.volumes.values()} - {""}
            self._completed_ids &= self.requested_ids
        self._assignments = assignments
        if self.requested_ids != self._completed_ids:
            self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        reported = {*(node.volumes or ()), *(node.volume_copies or ())}
        by_preview: dict[str, list[str]] = {}
        for name, preview_id in self._iter_preview_volumes():
            names = by_preview.setdefault(preview_id, [])
            if name in reported:
                names.append(name)

        completed = sorted(map(removal_request_id, self._completed_ids))
        return replace(node, preview_volumes=by_preview, removed_volumes=[*node.removed_volumes, *completed])

    def is_of_removed_preview(self, volume: VolumeInfo) -> bool:
        return read_preview_id(volume.labels) in self.requested_ids

    def _iter_preview_volumes(self) -> Iterator[tuple[str, str]]:
        """Yield the name and the preview ID of each volume and replica that has one."""
        volumes = ((volume.name, volume.labels) for volume in self.volumes.list())
        for name, labels in (*volumes, *self.replicator.list_replica_labels().items()):
            if preview_id := read_preview_id(labels):
                yield name, preview_id

    async def admit_task(self, task: Task, names: Collection[str]) -> None:
        """Wait until no removed preview has data under the names of the task's volumes.

        Raises Conflict if that takes too long, or if a preview would mount a volume that it did not create.
        """
        if not (task.preview_id or self.requested_ids):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(FORMER_VOLUME_TIMEOUT):
                while self._find_former_volume(task, names):  # noqa: ASYNC110 (rare)
                    await asyncio.sleep(FORMER_VOLUME_POLL_INTERVAL)
        if name := self._find_former_volume(task, names):
            raise Conflict(
                f"volume {name} belongs to a removed preview and is still in use: remove the containers that mount it",
                ("volume", name),
            )

        for name in names if task.preview_id else ():
            if name in self.volumes.names() and read_preview_id(self.volumes.get(name).labels) != task.preview_id:
                raise Conflict(
                    f"volume {name} was not created by this preview: an admin can delete it on its node with "
                    f"`shoal volume rm {name}`",
                    ("volume", name),
                )

    def _find_former_volume(self, task: Task, names: Collection[str]) -> str:
        former = self.requested_ids - {task.preview_id}
        return next((name for name, id in self._iter_preview_volumes() if id in former and name in names), "")

    async def run(self) -> None:
        backoff = Backoff(*RETRY_BACKOFF)
        while True:
            self._changed.clear()
            is_done = await self.process_requests()
            duty_ledger().retain(Duty.PREVIEW_CLEANUP, self.requested_ids - self._completed_ids)
            if await wait_event(None if is_done else backoff.next_delay(), self._changed):
                backoff.reset()

    async def process_requests(self) -> bool:
        """Attempt each unfinished request once, and return whether all of them are fulfilled."""
        for request in [*self._assignments.volumes.values()]:
            preview_id = read_preview_id(request.spec.labels)
            if not preview_id or preview_id in self._completed_ids:
                continue
            try:
                async with attempt_duty(Duty.PREVIEW_CLEANUP, preview_id):
                    await self._complete_request(request.spec.labels[STACK_LABEL], preview_id)
            except (ShoalError, OSError) as error:
                log.warning("failed to delete the data of a preview, retrying", preview=preview_id, error=str(error))
        return self.requested_ids <= self._completed_ids

    async def _complete_request(self, stack: str, preview_id: str) -> None:
        with suppress(Conflict):  # it is still building
            if not self._has_tasks(preview_id) and await self._delete_data(stack, preview_id):
                self._completed_ids.add(preview_id)
                self.request_report()

    def _has_tasks(self, preview_id: str) -> bool:
        """Return whether a task can still create a volume, pull an image or leave a log."""
        if any(task.preview_id == preview_id for task in self._assignments.tasks.values()):
            return True
        labels = (container.labels for container in self.list_containers())
        return any(TASK_LABEL in each and read_preview_id(each) == preview_id for each in labels)

    async def _delete_data(self, stack: str, preview_id: str) -> bool:
        """Return whether nothing is left."""

        def is_selected(labels: Mapping[str, str] | None) -> bool:
            return is_deleted_with_preview(read_preview_id(labels), preview_id)

        for volume in self.volumes.list():
            if is_selected(volume.labels):
                with suppress(NotFound, Conflict):
                    await self.volumes.remove(volume.name, only_if=is_selected)
        await self.replicator.delete_replicas(is_selected)
        await asyncio.to_thread(self.logs.remove_preview, preview_id)
        await self.remove_images(stack, preview_id)
        return all(id != preview_id for _, id in self._iter_preview_volumes())
