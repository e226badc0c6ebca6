"""Implements `docker rmi` and `docker image prune`, with Docker's rules and messages."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field

from common.errors import Conflict
from common.text.image_reference import ImageReference, parse_reference
from worker.images.catalog import StoredImage
from worker.images.components import ImageStoreComponents

EventCallback = Callable[[str, str, str], None]  # action, image id, name


@dataclass
class ImageRemovalResult:
    """Collects results in Docker's format: `items` are {"Untagged": …} or {"Deleted": …}, and `space` is bytes reclaimed."""

    items: list[dict[str, str]] = field(default_factory=list)
    space: int = 0


class ImageRemover:
    def __init__(self, components: ImageStoreComponents, publish_event: EventCallback) -> None:
        self._components = components
        self._catalog = components.catalog
        self._publish_event = publish_event

    async def remove(self, text: str, *, force: bool = False, prune: bool = True) -> ImageRemovalResult:
        """Untag an image and delete it if no references remain. Raises NotFound, or Conflict if it is still in use."""
        stored = self._catalog.find(text)
        outcome = ImageRemovalResult()
        if self._catalog.is_referenced_by_id(text, stored.id):
            self._untag_by_id(stored, outcome, force)
        else:
            self._untag_by_name(stored, parse_reference(text), outcome, force)
            if self._catalog.references(stored.id):
                return outcome
        await self._delete(stored, outcome, force=force, prune=prune)
        return outcome

    async def prune(
        self, candidates: Iterator[StoredImage], used: Collection[ImageReference] = (), needed: Collection[str] = ()
    ) -> ImageRemovalResult:
        """Remove unused candidates, the data of unfinished pulls and the blob cache.

        Images in use by containers are kept, but lose the tags that are not in `used`. Other images are skipped if they have children
        or their ID is in `needed`.
        """
        outcome = ImageRemovalResult()
        before = self._used_bytes()
        self._components.garbage.leases.release_idle()
        outcome.items += [{"Deleted": chain} for chain in await self._components.garbage.collect(include_cache=True)]
        outcome.space += before - self._used_bytes()
        for stored in sorted(candidates, key=self._ancestor_count, reverse=True):  # children before their parents
            if stored.id not in self._catalog or self._has_children(stored.id):
                continue
            if self._containers_using(stored.id):
                self._untag_unused(stored, used, outcome)
                continue
            if stored.id in needed:
                continue
            for reference in self._catalog.references(stored.id):
                self._untag(stored, reference, outcome)
            await self._delete(stored, outcome, force=False, prune=False)
        return outcome

    def unregister_if_unused(self, stored: StoredImage) -> bool:
        """Remove an image with all its references, unless a container, a child image or a running operation uses it.

        The caller collects garbage afterwards. This never awaits, so the image cannot gain a user after the check.
        """
        if stored.id in self._components.pins or self._containers_using(stored.id) or self._has_children(stored.id):
            return False
        for reference in self._catalog.references(stored.id):
            self._publish_event("untag", stored.id, reference.familiar_reference)
        self._publish_event("delete", stored.id, stored.id)
        self._catalog.remove(stored.id)
        return True

    def _untag_unused(self, stored: StoredImage, used: Collection[ImageReference], outcome: ImageRemovalResult) -> None:
        """Remove the tags that no container was created from, but always keep at least one tag."""
        tags = [reference for reference in self._catalog.references(stored.id) if reference.tag]
        keep = [reference for reference in tags if reference in used] or tags[-1:]
        for reference in tags:
            if reference not in keep:
                self._untag(stored, reference, outcome)
                if not any(other.digest and other in used for other in self._catalog.references(stored.id)):
                    self._untag_orphaned_digests(stored, reference, outcome)

    def _untag_by_name(
        self, stored: StoredImage, reference: ImageReference, outcome: ImageRemovalResult, force: bool
    ) -> None:
        users = self._containers_using(stored.id)
        if users and not force and self._is_single_reference(stored.id):
            raise Conflict(
                f'conflict: unable to remove repository reference "{reference.familiar_reference}" (must force) - '
                f"container {users[0][:12]} is using its referenced image {_short_id(stored.id)}",
                ("image", stored.id),
            )
        self._untag(stored, reference.with_default_tag(), outcome)
        self._untag_orphaned_digests(stored, reference, outcome)

    def _untag_orphaned_digests(
        self, stored: StoredImage, reference: ImageReference, outcome: ImageRemovalResult
    ) -> None:
        """Remove a repository's digest references once its last tag is removed."""
        siblings = [other for other in self._catalog.references(stored.id) if other.name == reference.name]
        if not any(other.tag for other in siblings):
            for other in siblings:
                self._untag(stored, other, outcome)

    def _untag_by_id(self, stored: StoredImage, outcome: ImageRemovalResult, force: bool) -> None:
        if not self._is_single_reference(stored.id):
            if not force:
                raise self._conflict(stored.id, "must be forced", "image is referenced in multiple repositories")
        else:
            self._check_deletable(stored.id, force)
        if force:
            self._check_hard_conflicts(stored.id)
        for reference in self._catalog.references(stored.id):
            self._untag(stored, reference, outcome)

    async def _delete(self, stored: StoredImage, outcome: ImageRemovalResult, *, force: bool, prune: bool) -> None:
        self._check_deletable(stored.id, force)
        before = self._used_bytes()
        while True:
            parent = stored.record.parent
            self._publish_event("delete", stored.id, stored.id)
            self._catalog.remove(stored.id)
            outcome.items.append({"Deleted": stored.id})
            if not prune or parent not in self._catalog or not self._is_prunable(parent):
                break
            stored = self._catalog[parent]
        outcome.items += [{"Deleted": chain} for chain in await self._components.garbage.collect()]
        outcome.space += before - self._used_bytes()

    def _is_prunable(self, image: str) -> bool:
        return not (self._catalog.references(image) or self._containers_using(image) or self._has_children(image))

    def _check_deletable(self, image: str, force: bool) -> None:
        self._check_hard_conflicts(image)
        if not force and (users := self._containers_using(image)):
            raise self._conflict(image, "must be forced", f"image is being used by stopped container {users[0][:12]}")

    def _check_hard_conflicts(self, image: str) -> None:
        if self._has_children(image):
            raise self._conflict(image, "cannot be forced", "image has dependent child images")
        for user in self._containers_using(image):
            if self._components.roots.is_running(user):
                reason = f"image is being used by running container {user[:12]}"
                raise self._conflict(image, "cannot be forced", reason)

    def _conflict(self, image: str, hint: str, reason: str) -> Conflict:
        return Conflict(f"conflict: unable to delete {_short_id(image)} ({hint}) - {reason}", ("image", image))

    def _untag(self, stored: StoredImage, reference: ImageReference, outcome: ImageRemovalResult) -> None:
        self._catalog.untag(reference)
        outcome.items.append({"Untagged": reference.familiar_reference})
        self._publish_event("untag", stored.id, reference.familiar_reference)

    def _containers_using(self, image: str) -> list[str]:
        return [record.container for record in self._components.roots.records() if record.image == image]

    def _ancestor_count(self, stored: StoredImage) -> int:
        count = 0
        while stored.record.parent in self._catalog:
            stored, count = self._catalog[stored.record.parent], count + 1
        return count

    def _has_children(self, image: str) -> bool:
        return any(stored.record.parent == image for stored in self._catalog)

    def _is_single_reference(self, image: str) -> bool:
        """Return whether the image has at most one tag and all its references are in one repository."""
        names = self._catalog.references(image)
        return len({name.name for name in names}) <= 1 and sum(bool(name.tag) for name in names) <= 1

    def _used_bytes(self) -> int:
        unpacked = sum(layer.size for layer in self._components.layers.all())
        return unpacked + self._components.source_blob_bytes(self._catalog) + self._components.garbage.cached_bytes()


def _short_id(image: str) -> str:
    return image.removeprefix("sha256:")[:12]
