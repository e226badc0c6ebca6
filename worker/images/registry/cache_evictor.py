"""Frees disk space by asking a manager to drop images from the pull-through cache (manager/registry/cache_eviction.py)."""

from __future__ import annotations

import structlog

from common.errors import Forbidden, NotFound, Unavailable
from common.model.registry import MAX_REFERENCES
from common.protocol.registry_api import Blob
from worker.images.garbage import ImageGarbageCollector
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.registry.replicator import BlobReplicator

MIN_USEFUL_SIZE = 1 << 20  # bytes; holding an image's manifest or config is no reason to delete its layers elsewhere
RELEASE_TIMEOUT = 10.0  # seconds

log = structlog.get_logger()


class CacheEvictor:
    def __init__(
        self, metadata: RegistryMetadataClient, replicator: BlobReplicator, garbage: ImageGarbageCollector
    ) -> None:
        self._metadata = metadata
        self._replicator = replicator
        self._garbage = garbage

    async def evict(self, missing_bytes: int) -> None:
        """Free up to about `missing_bytes` on this node, and wait for the space so that nothing else is deleted for it."""
        needed_locally = self._garbage.locally_needed_digests()
        missing_bytes -= self._replicator.measure_withdrawn_bytes(excluding=needed_locally)
        candidates = [
            Blob(digest=blob.digest, size=blob.size)
            for blob in self._replicator.list_held_blobs()
            if blob.size >= MIN_USEFUL_SIZE and blob.digest not in needed_locally
        ]
        if missing_bytes <= 0 or not candidates:
            return

        candidates.sort(key=lambda blob: blob.size, reverse=True)
        try:
            digests = await self._metadata.evict_cached_images(candidates[:MAX_REFERENCES], missing_bytes)
        except (Unavailable, NotFound, Forbidden):  # for example, this node was removed from the cluster
            return
        if digests:
            log.info("dropped images from the pull-through cache to free disk space", blobs=digests)
            await self._replicator.wait_until_released(digests, RELEASE_TIMEOUT)
