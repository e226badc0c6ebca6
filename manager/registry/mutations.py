"""Computes the store changes for registry pushes, mounts and deletes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.errors import Forbidden
from common.model import Node, RegistryBlob, RegistryContent, RegistryManifest, RegistryTag
from common.model.image_collection import ImageCollectionState
from common.model.registry import repository_object_id, tag_id
from common.project_paths import is_files_repository
from common.protocol.registry_api import (
    Blob,
    MissingDigests,
    MountBlob,
    PutBlob,
    PutManifest,
    RegistryDeleteRequest,
    RegistryDeleteResult,
    StoredBlobsReport,
)
from manager.registry.cached_manifests import is_cached_manifest
from manager.registry.lost_content import (
    find_claimed_blob,
    find_claimed_manifest,
    find_dependent_records,
    is_content_lost,
)
from manager.registry.queries import repository_exists
from manager.state.lookup import node_name
from manager.store import base
from manager.store.base import Change, PutObject, StoreView


def put_blob(view: StoreView, request: PutBlob) -> Sequence[Change]:
    return [
        *_link_blob(view, request.repository, request.blob),
        *record_blob_holder(view, request.node_id, [request.blob]),
    ]


def mount_blob(view: StoreView, request: MountBlob) -> tuple[Sequence[Change], Blob | None]:
    """Mount a blob from another repository. The returned blob is None if the source does not have it.

    Project files are never a source, because the target repository may have other readers.
    """
    blobs = view.find(RegistryBlob, "digest", request.digest)
    matches = [blob for blob in blobs if not is_files_repository(blob.repository)]
    source = next((blob for blob in matches if request.source in ("", blob.repository)), None)
    content = view.get(RegistryContent, source.content) if source else None
    if source is None or content is None or is_content_lost(view, content):
        return [], None
    blob = Blob(digest=source.digest, size=source.size, content=source.content)
    return [*_link_blob(view, request.repository, blob)], blob


def put_manifest(view: StoreView, request: PutManifest) -> tuple[Sequence[Change], MissingDigests]:
    missing = [*_missing_references(view, request)]
    if missing and not request.allow_missing:
        return [], MissingDigests(digests=missing)
    manifest, repository = request.manifest, request.repository
    changes: list[Change] = []
    for blob in request.blobs if request.allow_missing else ():
        changes += _link_blob(view, repository, blob, is_cached=True)  # it needs replicas only once it is fetched
    changes += record_blob_holder(view, request.node_id, [Blob(digest=manifest.content_digest, size=manifest.size)])
    changes += _put_manifest(view, request)
    for name in request.tags:
        id = tag_id(repository, name)
        tag = view.get(RegistryTag, id) or RegistryTag(id=id, repository=repository, tag=name, digest="")
        changes.append(
            PutObject(replace(tag, digest=manifest.digest, node="" if request.allow_missing else request.node_id))
        )
    return changes, MissingDigests()


def check_tag_ownership(view: StoreView, request: PutManifest) -> None:
    """Raise Forbidden if a worker would overwrite a tag from another node that is still in the cluster."""
    for name in request.tags:
        tag = view.get(RegistryTag, tag_id(request.repository, name))
        if tag is None or tag.digest == request.manifest.digest or tag.node in ("", request.node_id):
            continue
        if (owner := view.get(Node, tag.node)) is not None:
            raise Forbidden(
                f"{request.repository}:{name} was pushed from node {node_name(owner)} and cannot be overwritten by "
                "another worker: push from that node or a manager, or use another tag",
                ("node", request.node_id),
            )


def record_blob_holder(view: StoreView, node_id: str, blobs: Iterable[Blob]) -> Iterator[Change]:
    """Record that the node has stored these blobs durably."""
    for blob in blobs:
        content = view.get(RegistryContent, blob.content_digest) or RegistryContent(
            id=blob.content_digest, size=blob.size
        )
        if node_id not in content.holders:
            yield PutObject(replace(content, holders=[*content.holders, node_id]))


def record_fetched_blobs(view: StoreView, report: StoredBlobsReport) -> Sequence[Change]:
    """Record the blobs that a node has fetched, ignoring those that are not assigned to it."""
    contents = [view.get(RegistryContent, digest) for digest in report.digests]
    blobs = [Blob(digest=c.id, size=c.size) for c in contents if c is not None and report.node_id in c.assigned_nodes]
    return [*record_blob_holder(view, report.node_id, blobs)]


def delete_registry_reference(
    view: StoreView, request: RegistryDeleteRequest
) -> tuple[Sequence[Change], RegistryDeleteResult]:
    id = repository_object_id(request.repository, request.reference)
    if request.blob:
        return _delete_blob(view, id)
    tag = view.get(RegistryTag, tag_id(request.repository, request.reference))
    if tag is not None:
        return [base.DeleteObject(tag)], RegistryDeleteResult(done=True, repository_exists=True)
    manifest = view.get(RegistryManifest, id)
    if manifest is None:
        return [], RegistryDeleteResult(repository_exists=repository_exists(view, request.repository))
    return [*delete_manifests(view, manifest)], RegistryDeleteResult(done=True, repository_exists=True)


def delete_manifests(view: StoreView, *manifests: RegistryManifest) -> Iterator[Change]:
    """Delete manifests and their tags. Blobs that no other manifest references start their grace period."""
    deleted = {manifest.id for manifest in manifests}
    idle: dict[str, None] = {}
    for manifest in manifests:
        yield base.DeleteObject(manifest)
        yield from map(base.DeleteObject, view.find(RegistryTag, "manifest", manifest.id))
        idle |= dict.fromkeys(repository_object_id(manifest.repository, digest) for digest in manifest.blobs)
    for id in idle:
        blob = view.get(RegistryBlob, id)
        if blob is not None and all(user.id in deleted for user in view.find(RegistryManifest, "names", id)):
            yield PutObject(replace(blob, idle_since=view.now))


def delete_lost_content(view: StoreView, *contents: RegistryContent) -> Iterator[Change]:
    """Delete content that no node holds, with the blobs, manifests and tags that need it (manager/registry/lost_content.py)."""
    blobs, manifests = find_dependent_records(view, [content.id for content in contents])
    blob_ids = {blob.id for blob in blobs}
    yield from map(base.DeleteObject, contents)
    yield from map(base.DeleteObject, blobs)
    for change in delete_manifests(view, *manifests):
        if not (isinstance(change.object, RegistryBlob) and change.object.id in blob_ids):
            yield change


def _delete_blob(view: StoreView, id: str) -> tuple[Sequence[Change], RegistryDeleteResult]:
    blob = view.get(RegistryBlob, id)
    if blob is None:
        return [], RegistryDeleteResult(repository_exists=repository_exists(view, id.partition("@")[0]))
    users = [manifest.digest for manifest in view.find(RegistryManifest, "names", id)]
    if users:
        return [], RegistryDeleteResult(repository_exists=True, referenced_by=users)
    return [base.DeleteObject(blob)], RegistryDeleteResult(done=True, repository_exists=True)


def _link_blob(view: StoreView, repository: str, blob: Blob, *, is_cached: bool = False) -> Iterator[Change]:
    """Add a blob to the repository, or restart its grace period if it is already there but unreferenced."""
    id = repository_object_id(repository, blob.digest)
    record = view.get(RegistryBlob, id)
    if record is None:
        record = RegistryBlob(
            id=id, repository=repository, digest=blob.digest, content=blob.content_digest, size=blob.size
        )
    elif view.find(RegistryManifest, "names", id) and (record.is_cached or not is_cached):
        return
    yield PutObject(replace(record, idle_since=view.now, is_cached=record.is_cached or is_cached))


def _put_manifest(view: StoreView, request: PutManifest) -> Iterator[Change]:
    manifest = request.manifest
    id = repository_object_id(request.repository, manifest.digest)
    existing = view.get(RegistryManifest, id)
    record = RegistryManifest(
        id=id,
        repository=request.repository,
        digest=manifest.digest,
        content=manifest.content_digest,
        size=manifest.size,
        media_type=manifest.media_type,
        blobs=[blob.digest for blob in request.blobs],
        children=request.children,
        subject=request.subject,
        artifact_type=manifest.artifact_type,
        collection=ImageCollectionState() if _is_collectible(request, existing) else None,
        builds=existing.builds if existing else [],
        deployed_builds=existing.deployed_builds if existing else [],
        is_cached=request.allow_missing and (existing is None or is_cached_manifest(view, existing)),
        bases=existing.bases if existing else [],
    )
    if existing is None:
        yield PutObject(record)
    elif existing.media_type != manifest.media_type or existing.collection or existing.is_cached != record.is_cached:
        yield PutObject(
            replace(record, version=existing.version, created_at=existing.created_at, updated_at=existing.updated_at)
        )


def _is_collectible(request: PutManifest, existing: RegistryManifest | None) -> bool:
    """Return whether only deploys have pushed the manifest."""
    return request.collectible and (existing is None or existing.collection is not None)


def _missing_references(view: StoreView, request: PutManifest) -> Iterator[str]:
    for blob in request.blobs:
        if find_claimed_blob(view, request.repository, blob.digest) is None:
            yield blob.digest
    for digest in request.children:
        if find_claimed_manifest(view, request.repository, digest) is None:
            yield digest
