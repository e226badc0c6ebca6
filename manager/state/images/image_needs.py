"""Classifies why the cluster needs an image, so that a node can drop its copy if only an old revision does."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from common.errors import InvalidArgument
from common.model import Node, RegistryBlob, RegistryContent, RegistryManifest, Revision, Stack
from common.model.registry import repository_object_id
from common.protocol.references import ImageNeed
from common.text.image_reference import ImageReference, parse_reference
from manager.state.references import find_references, find_tag_references, is_tag_needed
from manager.store.base import StoreView
from manager.store.resource_keys import resource_key, revision_image_keys, revision_image_names, unpinned_tag_key

RECENT_REVISIONS = 2  # the current and the previous one


def classify_image_need(view: StoreView, name: str, *, ignore_pinned_tags: bool) -> ImageNeed | None:
    """Return the strongest reason to keep the image `name`, or None if nothing references it.

    Managers do not know the built-in registry's addresses, so the node must check the domain of a `RESTORABLE` name.
    """
    if ignore_pinned_tags and "@" not in name:
        key = unpinned_tag_key(name)
        references = find_tag_references(view, key)
    else:
        key = resource_key("image", name)
        references = find_references(view, "image", name)

    if not references:
        return None
    if any(reference.is_active for reference in references):
        return ImageNeed.SERVICE
    stacks = [reference.holder for reference in references if isinstance(reference.holder, Stack)]
    recent = (revision for stack in stacks for revision in stack.revisions[-RECENT_REVISIONS:])
    if len(stacks) < len(references) or any(key in revision_image_keys(revision) for revision in recent):
        return ImageNeed.PREVIOUS_REVISION
    return ImageNeed.RESTORABLE if _is_restorable(view, name, stacks) else ImageNeed.OLD_REVISION


def _is_restorable(view: StoreView, name: str, stacks: list[Stack]) -> bool:
    """Return whether a rollback to any revision of the stacks works although no node has an image with this name."""
    if "@" not in name:
        return not is_tag_needed(view, unpinned_tag_key(name))

    with suppress(InvalidArgument):
        image = parse_reference(name)
        used = (each for stack in stacks for revision in stack.revisions for each in _list_images(revision))
        repositories = {each.name for each in used if each.digest == image.digest}
        return repositories == {image.name} and _is_manifest_available(view, image.path, image.digest)
    return False


def _list_images(revision: Revision) -> Iterator[ImageReference]:
    """Yield the references that a rollback to the revision pulls. Raises InvalidArgument."""
    yield from map(parse_reference, filter(None, revision_image_names(revision)))
    for key, service in revision.project.get("services", {}).items():
        if pinned := revision.images.get(key):
            yield parse_reference(str(service.get("image") or ""))._replace(digest=pinned.digest)


def _is_manifest_available(view: StoreView, repository: str, digest: str) -> bool:
    """Return whether ready nodes store the manifest and everything that it lists for the built-in registry."""
    manifest = view.get(RegistryManifest, repository_object_id(repository, digest))
    if manifest is None or not _has_ready_holder(view, manifest.content):
        return False
    blobs = (view.get(RegistryBlob, repository_object_id(repository, blob)) for blob in manifest.blobs)
    if not all(blob and _has_ready_holder(view, blob.content) for blob in blobs):
        return False
    return all(_is_manifest_available(view, repository, child) for child in manifest.children)


def _has_ready_holder(view: StoreView, digest: str) -> bool:
    content = view.get(RegistryContent, digest)
    holders = (view.get(Node, id) for id in content.holders) if content else ()
    return any(node and node.status.is_in_service for node in holders)
