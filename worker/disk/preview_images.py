"""Deletes a removed preview's images and build state from this node.

Identical builds yield one image with names in several stacks, so an image is deleted only with its last name. A manager decides by
the preview's ID which names go. Images from other repositories, such as postgres, are left to worker/disk/image_collector.py.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from common.compose.names import is_stack_repository
from common.preview_data import repository_of
from common.protocol.references import PruneCandidate, ReferenceQuery
from common.text.image_reference import ImageReference, parse_reference
from worker.images.catalog import StoredImage
from worker.images.cluster_references import image_id_forms
from worker.images.store import LocalImageStore


@dataclass(eq=False)
class PreviewImageRemover:
    images: LocalImageStore
    is_cluster_registry: Callable[[str], bool]
    fetch_kept_names: Callable[[ReferenceQuery], Awaitable[set[str]]]
    remove_build_data: Callable[[str, str], Awaitable[None]]

    async def remove(self, stack: str, preview_id: str) -> None:
        """Raises Unavailable without a manager, and Conflict while the preview is building."""
        catalog = self.images.components.catalog
        owned = [(stored, stored.record, names) for stored in catalog if (names := self._find_names(stored, stack))]
        candidates = [
            PruneCandidate(name=str(name))
            for stored, _, names in owned
            for name in (*names, *image_id_forms(stored.id))
        ]
        query = ReferenceQuery(kind="image", candidates=candidates, removed_preview_id=preview_id)
        kept = await self.fetch_kept_names(query)

        for stored, record, names in owned:
            if stored.id not in catalog or catalog[stored.id].record.tagged_at != record.tagged_at:
                continue  # a newer preview may have tagged it since the query
            if kept.isdisjoint(image_id_forms(stored.id)):
                self._remove_names(stored, [name for name in names if str(name) not in kept])
        catalog.revoke_stack(stack)

        await self.images.components.garbage.collect()
        await self.remove_build_data(stack, preview_id)

    def _find_names(self, stored: StoredImage, stack: str) -> list[ImageReference]:
        names = self.images.components.catalog.references(stored.id)
        matching = [name for name in names if is_stack_repository(repository_of(name), stack)]
        return [name for name in matching if self._is_from_preview(stored, name)]

    def _is_from_preview(self, stored: StoredImage, name: ImageReference) -> bool:
        """A group reserves repositories only in the cluster's registry, so a name without a registry can predate the group."""
        if self.is_cluster_registry(name.domain):
            return True
        has_no_registry = parse_reference(name.path).domain == name.domain
        return has_no_registry and bool(stored.record.preview_id)

    def _remove_names(self, stored: StoredImage, names: list[ImageReference]) -> None:
        catalog = self.images.components.catalog
        current = catalog.references(stored.id)
        if set(current) <= set(names) and self.images.removal.unregister_if_unused(stored):
            return
        for name in names:
            if name in current:
                catalog.untag(name)
