"""Implements the registry queries that are defined in common/protocol/registry_api.py."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable

from common.model import RegistryBlob, RegistryManifest, RegistryTag
from common.model.registry import repository_object_id, tag_id
from common.protocol.registry_api import (
    Blob,
    FindBlob,
    FindManifest,
    FindReferrers,
    FoundBlob,
    FoundManifest,
    Manifest,
    Referrers,
    RegistryListRequest,
    RegistryNameList,
)
from manager.registry.lost_content import find_claimed_blob, find_claimed_manifest, is_manifest_lost
from manager.store.base import StoreView

REFERRERS_PAGE_SIZE = 200


def find_manifest(view: StoreView, request: FindManifest) -> FoundManifest:
    if not request.reference:
        has_builds = any(each.collection for each in view.find(RegistryManifest, "repository", request.repository))
        return FoundManifest(repository_exists=repository_exists(view, request.repository), has_builds=has_builds)

    tag = view.get(RegistryTag, tag_id(request.repository, request.reference))
    digest = tag.digest if tag is not None else request.reference
    manifest = find_claimed_manifest(view, request.repository, digest)
    if manifest is None:
        return FoundManifest(repository_exists=repository_exists(view, request.repository))
    at = (tag or manifest).updated_at
    return FoundManifest(
        repository_exists=True,
        manifest=Manifest(
            digest=manifest.digest,
            content=manifest.content,
            size=manifest.size,
            media_type=manifest.media_type,
            at=at,
        ),
    )


def find_blob(view: StoreView, request: FindBlob) -> FoundBlob:
    blob = find_claimed_blob(view, request.repository, request.digest)
    if blob is None:
        return FoundBlob(repository_exists=repository_exists(view, request.repository))
    return FoundBlob(repository_exists=True, blob=Blob(digest=blob.digest, size=blob.size, content=blob.content))


def repository_exists(view: StoreView, repository: str) -> bool:
    return bool(
        view.find(RegistryBlob, "repository", repository)
        or view.find(RegistryManifest, "repository", repository)
        or view.find(RegistryTag, "repository", repository)
    )


def list_tags_or_repositories(view: StoreView, request: RegistryListRequest) -> RegistryNameList:
    if not request.repository:
        return _paginate(repository_names(view), request)
    tags = [tag.tag for tag in view.find(RegistryTag, "repository", request.repository)]
    if not tags and not repository_exists(view, request.repository):
        return RegistryNameList(repository_exists=False)
    return _paginate(tags, request)


def repository_names(view: StoreView) -> set[str]:
    return {
        *view.sizes(RegistryTag, "repository"),
        *view.sizes(RegistryManifest, "repository"),
        *view.sizes(RegistryBlob, "repository"),
    }


def lexical_sort_key(name: str) -> tuple[str, str]:
    """Return the sort key that the OCI distribution specification requires: case only breaks ties."""
    return name.lower(), name


def _paginate(names: Iterable[str], request: RegistryListRequest) -> RegistryNameList:
    ordered = sorted(names, key=lexical_sort_key)
    start = bisect_right(ordered, lexical_sort_key(request.last), key=lexical_sort_key) if request.last else 0
    end = len(ordered) if request.limit is None else start + request.limit
    return RegistryNameList(names=ordered[start:end], more=bool(request.limit) and end < len(ordered))


def find_referrers(view: StoreView, request: FindReferrers) -> Referrers:
    referrers = view.find(RegistryManifest, "subject", repository_object_id(request.repository, request.subject))
    referrers = [manifest for manifest in referrers if not is_manifest_lost(view, manifest)]
    matches = sorted(
        (m for m in referrers if request.artifact_type in ("", m.artifact_type) and m.digest > request.last),
        key=lambda manifest: manifest.digest,
    )
    page = [
        Manifest(
            digest=m.digest, content=m.content, size=m.size, media_type=m.media_type, artifact_type=m.artifact_type
        )
        for m in matches[:REFERRERS_PAGE_SIZE]
    ]
    return Referrers(manifests=page, more=len(matches) > REFERRERS_PAGE_SIZE)
