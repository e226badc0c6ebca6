"""Reports the manifests and blobs that pulls read from the pull-through cache, so that managers do not evict them."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import structlog

from common.errors import ShoalError
from common.model.registry import MAX_REFERENCES
from worker.images.registry.metadata import RegistryMetadataClient

REPORT_INTERVAL = 15.0  # seconds; well below PULL_PROTECTION in manager/registry/cache_eviction.py
REPORT_TIMEOUT = 2.0  # seconds; a pull must not wait for a quorum

log = structlog.get_logger()


class CacheUseReporter:
    def __init__(self, metadata: RegistryMetadataClient) -> None:
        self._metadata = metadata
        self._active: Counter[tuple[str, str]] = Counter()  # by repository and digest
        self._unreported: set[tuple[str, str]] = set()
        self._has_unreported = asyncio.Event()

    @contextmanager
    def keep_in_use(self, repository: str, digest: str) -> Iterator[None]:
        """Report the manifest or blob at least once, and repeatedly until the block ends."""
        key = (repository, digest)
        self._active[key] += 1
        self._unreported.add(key)
        self._has_unreported.set()
        try:
            yield
        finally:
            self._active[key] -= 1
            if not self._active[key]:
                del self._active[key]

    async def report(self, repository: str, digests: Sequence[str]) -> None:
        """Report a use immediately. A failure is only logged: managers that cannot record it cannot evict either."""
        try:
            async with asyncio.timeout(REPORT_TIMEOUT):
                await self._metadata.report_cache_use(repository, digests[:MAX_REFERENCES])
        except (ShoalError, TimeoutError) as error:
            log.debug("failed to report the use of a cached image", repository=repository, reason=str(error))

    async def run(self) -> None:
        while await self._has_unreported.wait():
            by_repository = defaultdict(list)
            for repository, digest in self._unreported:
                by_repository[repository].append(digest)
            self._unreported = set(self._active)
            if not self._unreported:
                self._has_unreported.clear()

            for repository, digests in by_repository.items():
                await self.report(repository, digests)
            await asyncio.sleep(REPORT_INTERVAL)
