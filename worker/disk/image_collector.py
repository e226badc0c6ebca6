"""Deletes the images that this node pulled or built for services, once nothing in the cluster needs them.

Only a manager's confirmation counts as proof, so a node that cannot get one deletes nothing. An image is deleted after two checks
at the earliest, and any use in between resets its state. common/model/image_collection.py defines the delays.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple, Protocol

import structlog

from common.aio.duties import attempt_duty
from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.model.duty import Duty
from common.model.image_collection import ImageRetentionPolicy
from worker.images.catalog import StoredImage
from worker.images.store import LocalImageStore

MAX_CHECK_INTERVAL = 300.0  # seconds
MIN_CHECK_INTERVAL = 2.0  # seconds
DISK_PRESSURE_POLICY = ImageRetentionPolicy(replaced=timedelta(0), removed=timedelta(0), undeployed=timedelta(hours=1))

log = structlog.get_logger()

# Returns the IDs of the images that the cluster needs. Raises Unavailable.
NeededImageFinder = Callable[[Sequence[StoredImage]], Awaitable[set[str]]]


class BuildCacheLayers(Protocol):
    def base_image_chains(self) -> Collection[tuple[str, ...]]:
        """Return the chain IDs of each image that a cached build starts from."""

    async def release_layers(self, chains: Collection[str]) -> None:
        """Evict the cached steps that produced these layers, unless an image or a running build uses them."""


class _ImageStatus(NamedTuple):
    is_replaced: bool  # it is untagged, or a newer image of its repository is needed
    is_latest_build: bool  # it is tagged, and cannot be pulled again


class UnusedImageCollector:
    """Applies `policy` to this node's collectible images. Without a policy, it keeps them all."""

    def __init__(
        self,
        images: LocalImageStore,
        build_cache: BuildCacheLayers,
        find_needed: NeededImageFinder,
        policy: ImageRetentionPolicy | None,
        clock: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self._images = images
        self._catalog = images.components.catalog
        self._build_cache = build_cache
        self._find_needed = find_needed
        self._policy = policy
        self._clock = clock
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Collect periodically, when an image expires, and when a new one arrives, which may have replaced another."""
        if self._policy is None:
            return
        interval = min(MAX_CHECK_INTERVAL, self._policy.removed.total_seconds())
        while True:
            await asyncio.sleep(MIN_CHECK_INTERVAL)
            self._catalog.collectible_image_added.clear()
            async with attempt_duty(Duty.IMAGE_CLEANUP):
                expiry = await self.collect(self._policy)
            delay = interval if expiry is None else min(interval, (expiry - self._clock()).total_seconds())
            await wait_event(delay, self._catalog.collectible_image_added)

    async def reclaim_space(self, _free_bytes: int) -> None:
        """Delete the blob cache, and the unneeded images without the usual delays."""
        await self._images.components.garbage.collect(include_cache=True)
        if self._policy is not None:
            await self.collect(DISK_PRESSURE_POLICY)

    async def collect(self, policy: ImageRetentionPolicy) -> datetime | None:
        """Check every collectible image and delete the expired ones. Return when the next one expires."""
        async with self._lock:
            records = {stored.id: stored.record for stored in self._catalog if stored.record.collection}
            needed = await self._find_needed_ids([self._catalog[id] for id in records])
            if needed is None:
                return None
            expiries: list[datetime] = []
            deleted: list[str] = []
            stale_layers: set[str] = set()
            newest_needed = self._newest_by_repository(needed)
            for id, record in records.items():
                await asyncio.sleep(0)  # each image may need a disk write
                if id not in self._catalog or self._catalog[id].record is not record or record.collection is None:
                    continue  # it was used or removed after the check started
                stored = self._catalog[id]
                now = self._clock()
                state = record.collection.after_check(now, is_needed=id in needed)
                status = self._image_status(stored, newest_needed)
                expiry = policy.expiry(state, is_replaced=status.is_replaced, is_latest_build=status.is_latest_build)
                if state != record.collection or expiry is None or now < expiry:
                    self._catalog.set_collection_state(id, state)
                    if expiry:
                        expiries.append(expiry)
                elif self._images.removal.unregister_if_unused(stored):
                    deleted.append(id)
                    if status.is_replaced:
                        stale_layers.update(stored.chains)

            if deleted:
                log.info("deleted images that no service needs", images=deleted)
                await self._images.components.garbage.collect()
                await self._build_cache.release_layers(stale_layers)
            return min(expiries, default=None)

    def _image_status(self, stored: StoredImage, newest_needed: dict[str, float]) -> _ImageStatus:
        names = self._catalog.references(stored.id)
        is_tagged = any(name.tag for name in names)
        is_in_registry = any(name.digest for name in names)
        has_successor = any(newest_needed.get(name.name, 0.0) > _tag_time(stored) for name in names)
        return _ImageStatus(
            is_replaced=has_successor or not is_tagged, is_latest_build=is_tagged and not is_in_registry
        )

    async def _find_needed_ids(self, images: Sequence[StoredImage]) -> set[str] | None:
        """Return the IDs of the images that a container, a cached build or the cluster needs, or None if that is unknown."""
        bases = self._build_cache.base_image_chains()
        named = (stored for stored in images if self._can_serve_as_base(stored))
        used = {*self._images.containers_by_image(), *(stored.id for stored in named if (*stored.chains,) in bases)}
        try:
            needed = await self._find_needed([stored for stored in images if stored.id not in used])
        except Unavailable:
            return None
        return needed | used

    def _can_serve_as_base(self, stored: StoredImage) -> bool:
        return bool(stored.record.build_names) or any(name.tag for name in self._catalog.references(stored.id))

    def _newest_by_repository(self, ids: Collection[str]) -> dict[str, float]:
        """Return the latest tag time of these images in each of their repositories."""
        images = sorted((self._catalog[id] for id in ids if id in self._catalog), key=_tag_time)
        return {name.name: _tag_time(stored) for stored in images for name in self._catalog.references(stored.id)}


def _tag_time(stored: StoredImage) -> float:
    return stored.record.tagged_at.timestamp() if stored.record.tagged_at else 0.0
