"""Finds the services and revisions that lose their image if a user removes a tag or a manifest from the registry."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import RegistryManifest, RegistryTag, Service
from common.model.registry import repository_object_id, tag_id
from common.text.image_reference import parse_reference
from manager.state.references import Reference, ReferenceReason, find_references, find_tag_references
from manager.store.base import StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX


def find_registry_consumers(view: StoreView, repository: str, reference: str) -> list[Reference]:
    """Return one reference per holder, active ones first. A service that is pinned to a digest does not need the tag."""
    if tag := view.get(RegistryTag, tag_id(repository, reference)):
        references = find_tag_references(view, UNPINNED_TAG_PREFIX + tag.id)
    elif manifest := view.get(RegistryManifest, repository_object_id(repository, reference)):
        references = [*_find_manifest_references(view, manifest)]
    else:
        return []

    by_holder: dict[str, Reference] = {}
    for each in sorted(references, key=lambda each: not each.is_active):
        by_holder.setdefault(each.holder.id, each)
    return [*by_holder.values()]


def _find_manifest_references(view: StoreView, root: RegistryManifest) -> Iterator[Reference]:
    """Yield the references to the manifest and to the indexes that list it, and to the tags of both."""
    pending = [root]
    seen = {root.id}
    while pending:
        manifest = pending.pop()
        pinned = find_references(view, "image", f"@{manifest.digest}")
        yield from (each for each in pinned if not _runs_other_copy(each, manifest))
        for tag in view.find(RegistryTag, "manifest", manifest.id):
            yield from find_tag_references(view, UNPINNED_TAG_PREFIX + tag.id)

        indexes = [index for index in view.find(RegistryManifest, "names", manifest.id) if index.id not in seen]
        seen.update(index.id for index in indexes)
        pending += indexes


def _runs_other_copy(reference: Reference, manifest: RegistryManifest) -> bool:
    """Return whether the holder is a service that runs the same image from another repository."""
    if not isinstance(reference.holder, Service) or reference.reason is not ReferenceReason.SPEC:
        return False
    container = reference.holder.spec.task_template.container_spec
    if container is None or not container.image.endswith(f"@{manifest.digest}"):
        return False
    return parse_reference(container.image).path != manifest.repository
