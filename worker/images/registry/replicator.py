"""Stores the registry blobs that the managers assign to this node, reports them, and releases unassigned ones.

A blob is released promptly only if its assignment ends during a session. Any other unassigned blob is an orphan: the managers may
have been restored from an older state, and this may be its only copy. It stays until another holder serves it, or for a week.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

import structlog

from common.aio.backoff import Backoff
from common.aio.duties import attempt_duty
from common.aio.keyed_tasks import KeyedTasks
from common.aio.timeouts import wait_event
from common.errors import NoSpace, ShoalError, Unavailable
from common.model.duty import Duty
from common.protocol.wire import BlobAssignment
from worker.images.components import ImageStoreComponents
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.retention import RetainedBlobs

MAX_CONCURRENT_FETCHES = 4
RETRY_BACKOFF = (0.25, 30.0)  # initial and maximum delay in seconds
GRACE_PERIOD = 600.0  # seconds that a new blob is kept without being assigned
WITHDRAWN_GRACE_PERIOD = 60.0  # the same for a blob whose assignment has just ended, in case it is being pushed again
ORPHAN_RETENTION = 7 * 86400.0  # seconds
ORPHAN_POLL_INTERVAL = 600.0  # seconds
RESYNC_INTERVAL = 60.0

log = structlog.get_logger()


class BlobReplicator:
    def __init__(
        self,
        metadata: RegistryMetadataClient,
        content: RegistryContentStore,
        retained: RetainedBlobs,
        components: ImageStoreComponents,
        count_sessions: Callable[[], int],
    ) -> None:
        self._count_sessions = count_sessions
        self._session = 0  # that sent `_desired`
        self._metadata = metadata
        self._content = content
        self._retained = retained
        self._components = components
        self._desired: Mapping[str, BlobAssignment] | None = None  # None until a manager sends assignments
        self._changed = asyncio.Event()
        self._fetches = KeyedTasks("replicate", self._replicate)
        self._confirmed: set[str] = set()  # recently confirmed to be on disk
        self._withdrawn: set[str] = set()  # no longer assigned since the last release
        self._releasable: set[str] = set()  # withdrawn earlier, and still in their grace period
        self._released = asyncio.Event()
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_FETCHES)
        self.grace_period = GRACE_PERIOD

    def set_desired(self, assignments: Mapping[str, BlobAssignment]) -> None:
        is_same_session = self._session == self._count_sessions()
        self._session = self._count_sessions()
        if assignments != self._desired:
            if is_same_session:
                self._withdrawn.update(digest for digest in self._desired or () if digest not in assignments)
            self._desired = assignments
            self._changed.set()

    def list_held_blobs(self) -> list[BlobAssignment]:
        return [blob for blob in (self._desired or {}).values() if blob.digest in self._retained]

    def measure_withdrawn_bytes(self, excluding: Collection[str]) -> int:
        """Return the size of the blobs that are released as soon as their grace period ends."""
        total = 0
        for digest in self._releasable | self._withdrawn:
            if digest in self._retained and digest not in excluding:
                with suppress(FileNotFoundError):
                    total += self._components.blobs.path(digest).stat().st_size
        return total

    async def wait_until_released(self, digests: Collection[str], limit: float) -> None:
        """Wait up to `limit` seconds until the blobs are withdrawn and deleted."""
        with suppress(TimeoutError):
            async with asyncio.timeout(limit):
                while any(digest in self._content for digest in digests):
                    self._released.clear()
                    await self._released.wait()

    async def run(self) -> None:
        """Reconcile the retained blobs with the assignments until canceled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._poll_orphans(), name="orphaned blobs")
            while True:
                self._changed.clear()
                for blob in (self._desired or {}).values():
                    if not (blob.held and self._is_stored(blob)):
                        self._fetches.start(group, blob.digest)
                await self._release_unassigned()
                if not await wait_event(RESYNC_INTERVAL, self._changed):
                    self._confirmed.clear()

    def _is_stored(self, blob: BlobAssignment) -> bool:
        digest = blob.digest
        if digest not in self._confirmed and digest in self._retained and digest in self._content:
            self._confirmed.add(digest)
        return digest in self._confirmed

    async def _replicate(self, digest: str) -> None:
        """Fetch a blob and report it to the managers, retrying until that succeeds or it is no longer assigned."""
        backoff = Backoff(*RETRY_BACKOFF)
        has_logged_shortage = False
        while (blob := (self._desired or {}).get(digest)) is not None:
            try:
                async with self._slots:
                    await self._fetch_above_reserve(blob)
                await self._metadata.report_stored_blobs([digest])
                break
            except NoSpace as error:
                if not has_logged_shortage:
                    log.warning("waiting for disk space to replicate a registry blob", digest=digest, reason=str(error))
                has_logged_shortage = True
            except (ShoalError, OSError) as error:
                log.warning("failed to replicate registry blob, retrying", digest=digest, reason=str(error))
            await asyncio.sleep(backoff.next_delay())

    async def _fetch_above_reserve(self, blob: BlobAssignment) -> None:
        """Raises NoSpace, without downloading anything, if the blob would take space that is reserved for applications."""
        space = self._components.download_space
        size = 0 if blob.digest in self._content else blob.size
        space.require(size, "the replica")
        with space.claim(size):
            await self._content.fetch_and_retain(blob.digest, blob.size)

    async def _release_unassigned(self) -> None:
        """Release blobs that were withdrawn and are past their grace period."""
        desired = self._desired
        if desired is None:
            return
        grace = dict.fromkeys(self._withdrawn, min(self.grace_period, WITHDRAWN_GRACE_PERIOD))
        withdrawn = self._releasable | self._withdrawn
        self._releasable = {name for name in withdrawn if name in self._retained and name not in desired}
        self._withdrawn.clear()
        await self._release(
            [name for name in self._releasable if self._retained.age(name) > grace.get(name, self.grace_period)]
        )

    async def _poll_orphans(self) -> None:
        while True:
            await asyncio.sleep(ORPHAN_POLL_INTERVAL)
            try:
                async with attempt_duty(Duty.REGISTRY_CLEANUP):
                    with suppress(Unavailable):  # unreachable managers have their own finding
                        await self.release_orphans()
            except (ShoalError, OSError) as error:
                log.info("failed to check unassigned registry blobs", reason=str(error))

    async def release_orphans(self) -> None:
        expendable = [
            digest for digest in self._retained if self._is_orphan(digest) and await self._is_expendable(digest)
        ]
        await self._release([digest for digest in expendable if self._is_orphan(digest)])

    def _is_orphan(self, digest: str) -> bool:
        if self._desired is None or digest in self._desired:
            return False
        return self._retained.age(digest) > self.grace_period

    async def _is_expendable(self, digest: str) -> bool:
        if digest not in self._content or await self._content.is_held_elsewhere(digest):
            return True
        await asyncio.to_thread(self._retained.mark_orphaned, digest)
        return self._retained.age(digest) > ORPHAN_RETENTION

    async def _release(self, stale: Collection[str]) -> None:
        self._confirmed.difference_update(stale)
        for digest in stale:
            self._components.blobs.unmark_cached(digest)
            await asyncio.to_thread(self._retained.remove, digest)
        if stale:
            await self._components.garbage.collect()
            self._released.set()
