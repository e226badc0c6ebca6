"""Pulls the images of the tasks that this node would run after a failover (manager/state/images/standby.py).

Image collection keeps them, because their services reference them. They give way to applications if the disk is nearly full.

A drain or a volume's move waits for the tasks with the desired state READY. These are about to run here, so they come first, are
pulled if they fit above the applications' reserve, and are never deleted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import chain

import structlog
from msgspec.structs import replace

from common.aio.backoff import Backoff
from common.aio.timeouts import wait_event
from common.errors import ShoalError
from common.model import NodeDescription, Task, TaskState
from common.protocol.wire import Assignments
from worker.agent.images.accepted_images import AcceptedImageReporter
from worker.agent.images.image_access import authorize_task_images
from worker.agent.images.images import ensure_task_images, task_image_names
from worker.engine.container.container import Container
from worker.images.catalog import StoredImage
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.space_limit import PullLimit, limit_pull_space
from worker.images.store import LocalImageStore

RETRY_DELAY = 2.0  # seconds after the first failure
DRAIN_RETRY_DELAY = 15.0  # seconds at most while a drain or a move waits
CHECK_INTERVAL = 300.0  # seconds; a user may delete an image
MAX_REPORTED_SERVICES = 50
MAX_ERROR_LENGTH = 1000  # characters; the remedy comes last

log = structlog.get_logger()


class StandbyImages:
    """Pulls one image at a time, so that `spare_bytes` accounts for the earlier ones."""

    def __init__(
        self,
        images: LocalImageStore,
        distribution: RegistryOperations,
        list_containers: Callable[[], Iterable[Container]],
        spare_bytes: Callable[[], int],
        accepted_images: AcceptedImageReporter | None = None,
        request_report: Callable[[], None] = lambda: None,
    ) -> None:
        self._images = images
        self._distribution = distribution
        self._list_containers = list_containers
        self._spare_bytes = spare_bytes
        self._accepted_images = accepted_images
        self._request_report = request_report
        self._assignments = Assignments()
        self._tasks: dict[str, Task] = {}  # by service ID
        self._pending: set[str] = set()  # the services with a missing image whose first pull is unfinished
        self._errors: dict[str, str] = {}
        self._deferred: set[str] = set()  # those of `_errors` whose images a move could pull
        self._versions: dict[str, int] = {}  # of the awaited tasks whose images are here, by service ID
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        before = self._assignments
        self._assignments = assignments
        if assignments.standby is before.standby and assignments.accounts is before.accounts:
            return

        tasks = {task.service_id: task for task in chain.from_iterable(assignments.standby.values())}
        unchanged = {id for id, task in tasks.items() if task == self._tasks.get(id)}
        self._errors = {id: error for id, error in self._errors.items() if id in unchanged}
        self._pending &= unchanged
        self._deferred &= unchanged
        self._versions = {id: version for id, version in self._versions.items() if id in unchanged}
        if missing := {id for id in tasks.keys() - unchanged if not self._has_images(tasks[id])}:
            self._pending |= missing
            self._request_report()
        self._tasks = tasks
        self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        failed = sorted(self._errors, key=self._priority)[:MAX_REPORTED_SERVICES]
        return replace(
            node,
            standby_pulls=sorted(self._pending)[:MAX_REPORTED_SERVICES],
            standby_errors={id: self._errors[id] for id in failed},
            standby_deferred=[id for id in failed if id in self._deferred],
            standby_versions=dict(self._versions),
        )

    async def run(self) -> None:
        backoff = Backoff(RETRY_DELAY, CHECK_INTERVAL)
        while True:
            self._changed.clear()
            await self.pull_missing()
            delay = backoff.next_delay() if self._errors else CHECK_INTERVAL
            if any(_is_awaited(self._tasks[id]) for id in self._errors):
                delay = min(delay, DRAIN_RETRY_DELAY)
            if await wait_event(delay, self._changed):
                backoff.reset()

    async def pull_missing(self) -> None:
        """Try each service once, or stop early if a drain has begun to wait for one."""
        tasks = self._tasks
        for id in sorted(tasks, key=self._priority):
            if task := self._tasks.get(id):
                limit = PullLimit(spare_bytes=None if _is_awaited(task) else self._spare_bytes())
                error = await self._pull(task, limit)
                self._record_result(task, error, is_deferred=limit.is_deferred)
            if self._tasks is not tasks and any(map(self._is_untried_for_drain, self._tasks)):
                return

    def _priority(self, service_id: str) -> tuple[bool, bool, bool]:
        """Return the sort key of a service. Those that have failed come later, because their registry may hang."""
        is_awaited = _is_awaited(self._tasks[service_id])
        return not self._is_untried_for_drain(service_id), not is_awaited, service_id in self._errors

    def _is_untried_for_drain(self, service_id: str) -> bool:
        has_result = service_id in self._versions or service_id in self._errors
        return _is_awaited(self._tasks[service_id]) and not has_result

    async def reclaim_space(self, _free_bytes: int) -> None:
        """Delete the standby images that no task of this node uses, and that can be pulled again."""
        assigned = (task for task in self._assignments.tasks.values() if task.spec)
        awaited = filter(_is_awaited, self._tasks.values())
        used = {image.id for task in chain(assigned, awaited) for image in self._find_images(task)}
        standby = {image.id: image for task in self._tasks.values() for image in self._find_images(task)}
        for image in standby.values():
            is_in_registry = any(name.digest for name in self._images.components.catalog.references(image.id))
            is_spare = image.id not in used and image.record.collection is not None and is_in_registry
            if is_spare and self._images.removal.unregister_if_unused(image):
                log.warning("deleted a standby image to free disk space", image=image.id)
                self._changed.set()
        await self._images.components.garbage.collect()

    async def _pull(self, task: Task, limit: PullLimit) -> str:
        """Return the error message, or "" on success. A deploy user's access is also proved now, while the registry is up."""
        records = self._accepted_images.records if self._accepted_images else None
        try:
            with limit_pull_space(limit):
                await ensure_task_images(self._images, self._distribution, task, self._assignments, records)
            await authorize_task_images(
                self._images, self._distribution, task, self._assignments, self._list_containers, records
            )
        except (ShoalError, OSError) as error:
            return str(error)

        if self._accepted_images:
            self._accepted_images.add_task(task)
        return ""

    def _record_result(self, task: Task, error: str, *, is_deferred: bool) -> None:
        id = task.service_id
        if self._tasks.get(id) != task:
            return  # it changed during the pull
        self._pending.discard(id)
        self._deferred.discard(id)
        if _is_awaited(task):
            self._request_report()
        if not error:
            self._errors.pop(id, None)
            if _is_awaited(task):
                self._versions[id] = task.spec_version.index
            return

        self._versions.pop(id, None)
        if is_deferred:
            self._deferred.add(id)
        if id not in self._errors:
            log.warning("failed to pull a standby image, retrying", service=task.name, error=error)
        self._errors[id] = error[:MAX_ERROR_LENGTH]

    def _has_images(self, task: Task) -> bool:
        return len(self._find_images(task)) == len(task_image_names(task))

    def _find_images(self, task: Task) -> list[StoredImage]:
        found = []
        for name in task_image_names(task):
            with suppress(ShoalError):
                found.append(self._images.find(name))
        return found


def _is_awaited(task: Task) -> bool:
    return task.desired_state is TaskState.READY
