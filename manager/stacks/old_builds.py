"""Finds the images that `shoal up` built for a development node's older revisions, which `shoal system prune --old-builds` deletes.

The revisions stay in the history, and keep protecting their volumes. Each records which of its images were deleted, because a
repository disappears with its last image, and then looks like one of another registry.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from common.development import OLD_BUILDS_COMMAND
from common.errors import InvalidArgument, NotFound
from common.model import RegistryManifest, RegistryTag, Revision, Stack
from common.project_paths import is_files_repository
from manager.stacks.revisions import default_rollback_revision
from manager.state.references import find_references, is_tag_needed
from manager.store.base import PutObject, StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX, resource_key, revision_image_keys


def find_old_builds(view: StoreView) -> list[RegistryManifest]:
    """Return the built images that only revisions need, other than a stack's current one and the target of `shoal rollback`."""
    kept_keys = {
        key
        for stack in view.all(Stack)
        for revision in _list_kept_revisions(stack)
        for key in revision_image_keys(revision)
    }
    return [
        manifest
        for manifest in view.all(RegistryManifest)
        if _image_key(manifest) not in kept_keys and _is_old_build(view, manifest)
    ]


def list_ended_revisions(stack: Stack, deleted: Sequence[RegistryManifest]) -> list[int]:
    """Return the numbers of the revisions to which no rollback is possible without the `deleted` images."""
    return [revision.number for revision in stack.revisions if _find_used_digests(revision, deleted)]


def record_pruned_builds(view: StoreView, deleted: Sequence[RegistryManifest]) -> Iterator[PutObject]:
    for stack in view.all(Stack):
        revisions = [
            replace(revision, pruned_builds=sorted({*revision.pruned_builds, *_find_used_digests(revision, deleted)}))
            for revision in stack.revisions
        ]
        if revisions != stack.revisions:
            yield PutObject(replace(stack, revisions=revisions))


def check_builds_exist(view: StoreView, stack: Stack, revision: Revision) -> None:
    """Raise InvalidArgument if one of the revision's images was pruned, and has not been built again."""
    if not all(view.find(RegistryManifest, "digest", digest) for digest in revision.pruned_builds):
        raise InvalidArgument(
            f"an image of revision {revision.number} of stack {stack.spec.name} was deleted from the registry by "
            f"`{OLD_BUILDS_COMMAND}`: check out that revision's source, and run `shoal up`"
        )


def _find_used_digests(revision: Revision, manifests: Sequence[RegistryManifest]) -> set[str]:
    keys = set(revision_image_keys(revision))
    return {manifest.digest for manifest in manifests if _image_key(manifest) in keys}


def _list_kept_revisions(stack: Stack) -> Iterator[Revision]:
    yield stack.current_revision
    with suppress(NotFound):
        target = default_rollback_revision(stack)
        yield from (revision for revision in stack.revisions if revision.number == target)


def _is_old_build(view: StoreView, manifest: RegistryManifest) -> bool:
    if manifest.collection is None or is_files_repository(manifest.repository):
        return False
    if view.find(RegistryManifest, "names", manifest.id):  # an index lists it
        return False
    tags = view.find(RegistryTag, "manifest", manifest.id)
    if any(is_tag_needed(view, UNPINNED_TAG_PREFIX + tag.id) for tag in tags):
        return False

    references = find_references(view, "image", f"@{manifest.digest}")
    return bool(references) and all(isinstance(reference.holder, Stack) for reference in references)


def _image_key(manifest: RegistryManifest) -> str:
    return resource_key("image", f"@{manifest.digest}")
