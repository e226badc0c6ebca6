"""Stores the registry blobs that the managers assign to this node, reports them, and releases unassigned ones."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import structlog

from common.aio.backoff import Backoff
from common.aio.keyed_tasks import KeyedTasks
from common.aio.timeouts import wait_event
from common.errors import ShoalError
from common.protocol.wire import BlobAssignment
from worker.images.components import ImageStoreComponents
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.retention import RetainedBlobs

MAX_CONCURRENT_FETCHES = 4
RETRY_BACKOFF = (0.25, 30.0)  # initial and maximum delay in seconds
GRACE_PERIOD = 600.0  # seconds that a new blob is kept without being assigned
WITHDRAWN_GRACE_PERIOD = 60.0  # the same for a blob whose assignment has just ended, in case it is being pushed again
RESYNC_INTERVAL = 60.0

log = structlog.get_logger()


class BlobReplicator:
    def __init__(
        self,
        metadata: RegistryMetadataClient,
        content: RegistryContentStore,
        retained: RetainedBlobs,
        components: ImageStoreComponents,
    ) -> None:
        self._metadata = metadata
        self._content = content
        self._retained = retained
        self._components = components
        self._desired: Mapping[str, BlobAssignment] | None = None  # None until a manager sends assignments
        self._changed = asyncio.Event()
        self._fetches = KeyedTasks("replicate", self._replicate)
        self._confirmed: set[str] = set()  # recently confirmed to be on disk
        self._withdrawn: set[str] = set()  # no longer assigned since the last release
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_FETCHES)
        self.grace_period = GRACE_PERIOD

    def set_desired(self, assignments: Mapping[str, BlobAssignment]) -> None:
        if assignments != self._desired:
            self._withdrawn.update(digest for digest in self._desired or () if digest not in assignments)
            self._desired = assignments
            self._changed.set()

    async def run(self) -> None:
        """Reconcile the retained blobs with the assignments until canceled."""
        async with asyncio.TaskGroup() as group:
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
        while (blob := (self._desired or {}).get(digest)) is not None:
            try:
                async with self._slots:
                    await self._content.fetch_and_retain(digest, blob.size)
                await self._metadata.report_stored_blobs([digest])
                break
            except (ShoalError, OSError) as error:
                log.warning("failed to replicate registry blob, retrying", digest=digest, reason=str(error))
            await asyncio.sleep(backoff.next_delay())

    async def _release_unassigned(self) -> None:
        """Release blobs that are unassigned and past their grace period."""
        desired = self._desired
        if desired is None:
            return
        grace = dict.fromkeys(self._withdrawn, min(self.grace_period, WITHDRAWN_GRACE_PERIOD))
        self._withdrawn.clear()
        stale = [
            name
            for name in self._retained
            if name not in desired and self._retained.age(name) > grace.get(name, self.grace_period)
        ]
        self._confirmed.difference_update(stale)
        for digest in stale:
            self._components.blobs.unmark_cached(digest)
            await asyncio.to_thread(self._retained.remove, digest)
        if stale:
            await self._components.garbage.collect()
