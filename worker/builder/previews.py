"""Deletes what the builds of a preview leave on this node, except for its tags (worker/disk/preview_images.py).

Its uploads are named after the ID of its record, so a later preview of the same name shares none of them. Cache keys and cache mounts
are named after the ID of its group. They stay until the group is removed, or the cache's size limit evicts them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from common.errors import Conflict
from worker.builder.base import preview_cache_prefix
from worker.builder.pruning import BuildCache
from worker.images.store import LocalImageStore


class PreviewBuildData:
    def __init__(self, images: LocalImageStore, cache: BuildCache) -> None:
        self._images = images
        self._cache = cache
        self._busy_ids: list[str] = []  # one entry for each running request

    @contextmanager
    def track_request(self, preview_id: str) -> Iterator[None]:
        """Delay the removal during a build or upload, which could add data after it."""
        self._busy_ids.append(preview_id)
        try:
            yield
        finally:
            self._busy_ids.remove(preview_id)

    async def remove(self, stack: str, preview_id: str) -> None:
        """Delete a preview's uploads and untagged images, or a group's cache. Raises Conflict while it is building."""
        assert preview_id  # an empty one would match all other data
        records = self._cache.find_by_prefix(preview_cache_prefix(preview_id))
        if preview_id in self._busy_ids or any(record.in_use for record in records):
            raise Conflict(f"cannot delete the build cache of preview {stack}: a build or upload is still running")
        await self._cache.remove_records(records)

        catalog = self._images.components.catalog
        untagged = [
            image for image in catalog if image.record.preview_id == preview_id and not catalog.references(image.id)
        ]
        for image in untagged:
            self._images.removal.unregister_if_unused(image)
        if untagged:
            await self._images.components.garbage.collect()
        self._cache.schedule_maintenance()  # layers that no image shares any more count toward the size limit
