"""Reports to the managers that a registry accepts a service's credentials for an image (manager/api/images/accepted_images.py).

This runs in the background, because a task whose image is already on the node starts without contacting the registry.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import NamedTuple

import structlog

from common.aio.backoff import Backoff
from common.aio.timeouts import wait_event
from common.errors import NotFound, ShoalError
from common.model import Task, TaskState
from common.protocol.wire import Assignments
from common.text.image_reference import ImageReference, parse_reference
from worker.agent.images.images import select_pull_credentials, task_image_names
from worker.agent.images.registry_access import AcceptedImageRecords
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import RegistryCredentials, try_credentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore

REPORT_TIMEOUT = 20.0  # seconds
RETRY_BACKOFF = 2.0, 300.0  # initial and maximum seconds
MAX_CONCURRENT_REPORTS = 8

log = structlog.get_logger()


class _ImageUse(NamedTuple):
    """Describes a service's use of a local image, which has these `digests` in the repository."""

    service_id: str
    reference: ImageReference
    digests: frozenset[str]
    credentials: tuple[RegistryCredentials, ...]


class AcceptedImageReporter:
    def __init__(
        self, images: LocalImageStore, distribution: RegistryOperations, records: AcceptedImageRecords
    ) -> None:
        self.records = records
        self._catalog = images.components.catalog
        self._distribution = distribution
        self._assignments = Assignments()
        self._pending: dict[str, Task] = {}  # by task ID
        self._failed: dict[str, Task] = {}  # likewise
        self._has_pending = asyncio.Event()
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_REPORTS)

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        """Queue the tasks that predate this daemon, and those whose credentials have changed."""
        if not confirmed:
            return
        before = self._assignments
        self._assignments = assignments
        if before.tasks and assignments.accounts is before.accounts:
            return
        for task in assignments.tasks.values():
            if not before.tasks or assignments.accounts.get(task.service_id) != before.accounts.get(task.service_id):
                self.add_task(task)

    def add_task(self, task: Task) -> None:
        """Queue a report for those of the task's images that are on this node."""
        self._pending[task.id] = task
        self._has_pending.set()

    async def run(self) -> None:
        backoff = Backoff(*RETRY_BACKOFF)
        while True:
            if not self._failed:
                backoff.reset()
                await self._has_pending.wait()
            else:
                await wait_event(backoff.next_delay(), self._has_pending)
            await self.report_pending()

    async def report_pending(self) -> None:
        """Try each queued or failed report once. The replicas of a service share one."""
        tasks = [*self._pending.values(), *self._failed.values()]
        self._pending.clear()
        self._failed.clear()
        self._has_pending.clear()

        uses = {use: task for task in tasks if self._needs_report(task.id) for use in self._find_uses(task)}
        async with asyncio.TaskGroup() as group:
            for use, task in uses.items():
                group.create_task(self._try_report(use, task), name="accepted image report")

    def _needs_report(self, task_id: str) -> bool:
        task = self._assignments.tasks.get(task_id) or self._find_standby_task(task_id)
        if task is None or task.status.state.terminal or task.desired_state.order > TaskState.COMPLETE.order:
            return False
        container = task.spec.container_spec if task.spec else None
        return container is not None and container.pull_policy != "never"

    def _find_standby_task(self, task_id: str) -> Task | None:
        tasks = chain.from_iterable(self._assignments.standby.values())
        return next((task for task in tasks if task.id == task_id), None)

    def _find_uses(self, task: Task) -> list[_ImageUse]:
        uses = []
        for name in task_image_names(task):
            with suppress(ShoalError):  # the image is not on the node
                reference = parse_reference(name).with_default_tag()
                if self._distribution.is_cluster_registry(reference.domain) or name in (task.image_copies or {}):
                    continue
                if digests := self._catalog.repository_digests(reference):
                    credentials = tuple(select_pull_credentials(task, self._assignments, reference))
                    uses.append(_ImageUse(task.service_id, reference, digests, credentials))
        return uses

    async def _try_report(self, use: _ImageUse, task: Task) -> None:
        try:
            async with self._slots, asyncio.timeout(REPORT_TIMEOUT):
                await self._report(use, task)
        except (ShoalError, TimeoutError) as error:
            log.debug("failed to record access to an image, retrying", image=str(use.reference), error=str(error))
            self._failed[task.id] = task

    async def _report(self, use: _ImageUse, task: Task) -> None:
        image = str(use.reference)
        if await self.records.find_accepted_digest(task.id, image) in use.digests:
            return
        try:
            with confine_registry_requests(confined=task.confined):
                resolve = partial(self._distribution.resolve_digest, use.reference)
                digest = await try_credentials(use.credentials, resolve)
        except NotFound:
            return  # denied or deleted; retries could lock the account
        if digest in use.digests:
            await self.records.put_accepted_image(task.id, image, digest)
