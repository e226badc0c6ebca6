"""Finds the registry's unreferenced manifests and blobs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta

from common.model import RegistryBlob, RegistryManifest, RegistryTag, Stack
from common.model.registry import repository_object_id
from common.project_paths import FILES_REPOSITORY_SUFFIX, STAGE_TAG_SUFFIX, is_files_repository
from common.protocol.registry_api import CollectGarbage, GarbageCollectionResult
from manager.registry.mutations import delete_manifests
from manager.registry.replication import registry_content_references
from manager.state.references import find_references, is_tag_needed
from manager.store.base import Change, DeleteObject, StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX

BLOB_GRACE_PERIOD = timedelta(hours=24)  # time for an uploaded blob to be referenced by a manifest


def collect_garbage(view: StoreView, request: CollectGarbage) -> tuple[Sequence[Change], GarbageCollectionResult]:
    """Return the changes for an on-demand garbage collection, and a summary.

    The grace period also applies to the blobs of manifests deleted now.
    """
    grace = timedelta(seconds=request.grace)
    unreachable = [*_unreachable_manifests(view, grace)] if request.untagged else []
    if request.unused_builds:
        unreachable = [*{manifest.id: manifest for manifest in (*unreachable, *_unused_builds(view))}.values()]
    changes: list[Change] = [*delete_manifests(view, *unreachable)]
    deleted = {manifest.id for manifest in unreachable}
    if grace:
        idle = [
            blob
            for blob in view.all(RegistryBlob)
            if is_unreferenced(view, blob) and blob.idle_since + grace <= view.now
        ]
    else:
        idle = [blob for blob in view.all(RegistryBlob) if is_unreferenced(view, blob, deleted)]
        dropped = {blob.id for blob in idle}
        changes = [change for change in changes if change.object.id not in dropped]
    changes += map(DeleteObject, idle)
    freed = measure_freed_bytes(view, changes)
    return changes, GarbageCollectionResult(manifests=len(unreachable), blobs=len(idle), size=freed)


def is_manifest_needed(view: StoreView, manifest: RegistryManifest) -> bool:
    """Return whether a service, a revision or the next deploy needs the manifest, or an index or a signature refers to it."""
    tags = view.find(RegistryTag, "manifest", manifest.id)
    return bool(
        find_references(view, "image", f"@{manifest.digest}")
        or any(is_tag_needed(view, UNPINNED_TAG_PREFIX + tag.id) for tag in tags)
        or any(tag.former_paths or _is_stage_of_existing_stack(view, tag) for tag in tags)
        or view.find(RegistryManifest, "names", manifest.id)
        or view.find(RegistryManifest, "subject", manifest.id)
    )


def _is_stage_of_existing_stack(view: StoreView, tag: RegistryTag) -> bool:
    if not (is_files_repository(tag.repository) and tag.tag.endswith(STAGE_TAG_SUFFIX)):
        return False
    return bool(view.find(Stack, "name", tag.repository.removesuffix(FILES_REPOSITORY_SUFFIX)))


def has_needed_successor(view: StoreView, manifest: RegistryManifest) -> bool:
    """Return whether a later deploy pushed a manifest to the same repository that is still needed."""
    return any(
        other.collection and other.created_at > manifest.created_at and is_manifest_needed(view, other)
        for other in view.find(RegistryManifest, "repository", manifest.repository)
    )


def delete_manifests_and_blobs(view: StoreView, *manifests: RegistryManifest) -> Iterator[Change]:
    """Delete manifests, their tags and the blobs that only they reference, without a grace period.

    A concurrent push that relied on one of the blobs gets MANIFEST_BLOB_UNKNOWN, and uploads it again.
    """
    for change in delete_manifests(view, *manifests):
        yield DeleteObject(change.object)


def is_unreferenced(view: StoreView, blob: RegistryBlob, deleted: set[str] | None = None) -> bool:
    """Return whether no manifest in the repository references the blob, ignoring the manifest IDs in `deleted`."""
    return all(manifest.id in (deleted or ()) for manifest in view.find(RegistryManifest, "names", blob.id))


def _unused_builds(view: StoreView) -> Iterator[RegistryManifest]:
    for manifest in view.all(RegistryManifest):
        if (
            manifest.collection
            and not is_files_repository(manifest.repository)
            and not is_manifest_needed(view, manifest)
        ):
            yield manifest


def _unreachable_manifests(view: StoreView, grace: timedelta) -> Iterator[RegistryManifest]:
    """Yield the manifests older than `grace` that are not reachable from a tag, a service or a stack revision."""
    reached = reachable_manifest_ids(view, _root_manifests(view))
    for manifest in view.all(RegistryManifest):
        if manifest.id not in reached and manifest.updated_at + grace <= view.now:
            yield manifest


def reachable_manifest_ids(view: StoreView, roots: Iterable[RegistryManifest]) -> set[str]:
    """Return the IDs of the `roots` and, recursively, of their children and referrers."""
    reached = {manifest.id for manifest in roots}
    queue = [*reached]
    while queue:
        manifest = view.get(RegistryManifest, queue.pop())
        if manifest is None:
            continue
        referrers = view.find(RegistryManifest, "subject", manifest.id)
        for id in [repository_object_id(manifest.repository, child) for child in manifest.children] + [
            m.id for m in referrers
        ]:
            if id not in reached:
                reached.add(id)
                queue.append(id)
    return reached


def _root_manifests(view: StoreView) -> Iterator[RegistryManifest]:
    for tag in view.all(RegistryTag):
        if manifest := view.get(RegistryManifest, repository_object_id(tag.repository, tag.digest)):
            yield manifest
    for digest in view.sizes(RegistryManifest, "digest"):
        if find_references(view, "image", f"@{digest}"):
            yield from view.find(RegistryManifest, "digest", digest)


def measure_freed_bytes(view: StoreView, changes: Iterable[Change]) -> int:
    """Return the number of bytes that each replica frees when the changes delete their manifests and blobs."""
    objects = (change.object for change in changes if isinstance(change, DeleteObject))
    deleted = {
        each.id: (each.content, each.size) for each in objects if isinstance(each, RegistryBlob | RegistryManifest)
    }
    return sum(
        size for content, size in set(deleted.values()) if registry_content_references(view, content) <= deleted.keys()
    )
