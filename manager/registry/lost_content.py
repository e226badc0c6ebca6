"""Defines what happens to registry content whose last holder has left the cluster. A holder that is only down still counts.

1. The registry immediately stops claiming the content, and every manifest that needs it. A push therefore uploads it again.
2. For SALVAGE_PERIOD, nodes try to fetch it from a node that still has the image locally. That, or a push, gives it a holder again,
   which restores all manifests and tags that need it.
3. Afterward, those records are deleted. `cluster recover` does not wait, because no other node is left.

A pull-through cache keeps claiming its blobs, because it fetches them from the upstream again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import timedelta

from common.model import Node, RegistryBlob, RegistryContent, RegistryManifest
from common.model.registry import repository_object_id
from manager.store.base import StoreView

SALVAGE_PERIOD = timedelta(minutes=10)


def is_content_lost(view: StoreView, content: RegistryContent) -> bool:
    return not any(view.get(Node, id) for id in content.holders)


def find_claimed_blob(view: StoreView, repository: str, digest: str) -> RegistryBlob | None:
    blob = view.get(RegistryBlob, repository_object_id(repository, digest))
    return None if blob is None or _is_blob_lost(view, blob) else blob


def find_claimed_manifest(view: StoreView, repository: str, digest: str) -> RegistryManifest | None:
    manifest = view.get(RegistryManifest, repository_object_id(repository, digest))
    return None if manifest is None or is_manifest_lost(view, manifest) else manifest


def is_manifest_lost(view: StoreView, manifest: RegistryManifest) -> bool:
    """Return whether the manifest, or anything that it lists, is lost."""
    for each in _walk_children(view, manifest):
        blobs = (view.get(RegistryBlob, repository_object_id(each.repository, digest)) for digest in each.blobs)
        if _is_digest_lost(view, each.content) or any(blob and _is_blob_lost(view, blob) for blob in blobs):
            return True
    return False


def find_dependent_records(
    view: StoreView, digests: Collection[str]
) -> tuple[list[RegistryBlob], list[RegistryManifest]]:
    """Return the blobs and the manifests, in all repositories, that are lost with this content."""
    blobs = [blob for digest in digests for blob in view.find(RegistryBlob, "content", digest) if not blob.is_cached]
    pending = [manifest for digest in digests for manifest in view.find(RegistryManifest, "content", digest)]
    pending += (manifest for blob in blobs for manifest in view.find(RegistryManifest, "names", blob.id))

    manifests: dict[str, RegistryManifest] = {}
    while pending:
        manifest = pending.pop()
        if manifest.id not in manifests:
            manifests[manifest.id] = manifest
            pending += view.find(RegistryManifest, "names", manifest.id)
    return blobs, [*manifests.values()]


def _walk_children(view: StoreView, root: RegistryManifest) -> Iterator[RegistryManifest]:
    """Yield the manifest and, once each, all that it lists directly or indirectly."""
    pending = [root]
    seen = {root.digest}
    while pending:
        manifest = pending.pop()
        yield manifest
        for digest in {*manifest.children} - seen:
            seen.add(digest)
            if child := view.get(RegistryManifest, repository_object_id(root.repository, digest)):
                pending.append(child)


def _is_blob_lost(view: StoreView, blob: RegistryBlob) -> bool:
    return not blob.is_cached and _is_digest_lost(view, blob.content)


def _is_digest_lost(view: StoreView, digest: str) -> bool:
    content = view.get(RegistryContent, digest)
    return content is not None and is_content_lost(view, content)
