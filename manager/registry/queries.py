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
    ListRequest,
    Manifest,
    NameList,
    Referrers,
)
from manager.store.base import View

REFERRERS_PAGE_SIZE = 200


def find_manifest(view: View, asked: FindManifest) -> FoundManifest:
    tag = view.get(RegistryTag, tag_id(asked.repository, asked.reference))
    digest = tag.digest if tag is not None else asked.reference
    manifest = view.get(RegistryManifest, repository_object_id(asked.repository, digest))
    if manifest is None:
        return FoundManifest(known=repository_exists(view, asked.repository))
    at = (tag or manifest).updated_at
    return FoundManifest(
        known=True,
        manifest=Manifest(
            digest=manifest.digest,
            content=manifest.content,
            size=manifest.size,
            media_type=manifest.media_type,
            at=at,
        ),
    )


def find_blob(view: View, asked: FindBlob) -> FoundBlob:
    blob = view.get(RegistryBlob, repository_object_id(asked.repository, asked.digest))
    if blob is None:
        return FoundBlob(known=repository_exists(view, asked.repository))
    return FoundBlob(known=True, blob=Blob(digest=blob.digest, size=blob.size, content=blob.content))


def repository_exists(view: View, repository: str) -> bool:
    """Return whether the repository contains any blob, manifest or tag."""
    return bool(
        view.find(RegistryBlob, "repository", repository)
        or view.find(RegistryManifest, "repository", repository)
        or view.find(RegistryTag, "repository", repository)
    )


def list_names(view: View, asked: ListRequest) -> NameList:
    if not asked.repository:
        return _paginate(repository_names(view), asked)
    tags = [tag.tag for tag in view.find(RegistryTag, "repository", asked.repository)]
    if not tags and not repository_exists(view, asked.repository):
        return NameList(known=False)
    return _paginate(tags, asked)


def repository_names(view: View) -> set[str]:
    return {
        *view.sizes(RegistryTag, "repository"),
        *view.sizes(RegistryManifest, "repository"),
        *view.sizes(RegistryBlob, "repository"),
    }


def lexical_sort_key(name: str) -> tuple[str, str]:
    """Return the sort key that the OCI distribution specification requires: case only breaks ties."""
    return name.lower(), name


def _paginate(names: Iterable[str], asked: ListRequest) -> NameList:
    ordered = sorted(names, key=lexical_sort_key)
    begin = bisect_right(ordered, lexical_sort_key(asked.last), key=lexical_sort_key) if asked.last else 0
    end = len(ordered) if asked.limit is None else begin + asked.limit
    return NameList(names=ordered[begin:end], more=bool(asked.limit) and end < len(ordered))


def find_referrers(view: View, asked: FindReferrers) -> Referrers:
    found = view.find(RegistryManifest, "subject", repository_object_id(asked.repository, asked.subject))
    fitting = sorted(
        (m for m in found if asked.artifact_type in ("", m.artifact_type) and m.digest > asked.last),
        key=lambda manifest: manifest.digest,
    )
    told = [
        Manifest(
            digest=m.digest, content=m.content, size=m.size, media_type=m.media_type, artifact_type=m.artifact_type
        )
        for m in fitting[:REFERRERS_PAGE_SIZE]
    ]
    return Referrers(manifests=told, more=len(fitting) > REFERRERS_PAGE_SIZE)
