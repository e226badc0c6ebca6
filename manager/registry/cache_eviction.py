"""Chooses the images that the pull-through cache drops for a node under disk pressure.

1. The node names the content whose deletion would free its space, and how much space it lacks.
2. Content stays if a user's push, a service, a revision or a pull in progress needs it, in any repository.
3. The rest goes least recently used first, with the images that list it, until the node has enough space.

A use is recorded by rewriting the manifest or blob, at most once per USE_RECORD_INTERVAL. Nodes repeat their report while a pull lasts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.model import RegistryBlob, RegistryManifest, RegistryTag
from common.model.registry import repository_object_id
from common.protocol.registry_api import Blob, CacheUseReport, EvictCachedImages, EvictedContent
from manager.registry.cached_manifests import is_cached_manifest
from manager.registry.garbage_collection import delete_manifests_and_blobs
from manager.registry.replication import registry_content_references
from manager.state.references import find_references, is_tag_needed
from manager.store.base import Change, PutObject, StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX

USE_RECORD_INTERVAL = timedelta(minutes=1)
PULL_PROTECTION = timedelta(minutes=2)  # after a recorded use; also covers the delay of the next report
MAX_EVICTED_MANIFESTS = 100  # per request, to keep log entries small; the node repeats its request

_Manifests = dict[str, RegistryManifest]  # by ID


def record_cache_use(view: StoreView, report: CacheUseReport) -> tuple[Sequence[Change], None]:
    changes: list[Change] = []
    for digest in dict.fromkeys(report.digests):
        id = repository_object_id(report.repository, digest)
        if manifest := view.get(RegistryManifest, id):
            if not _is_recent(view, _last_use(view, manifest), USE_RECORD_INTERVAL):
                changes.append(PutObject(manifest))
        elif (blob := view.get(RegistryBlob, id)) and not _is_recent(view, blob.idle_since, USE_RECORD_INTERVAL):
            changes.append(PutObject(replace(blob, idle_since=view.now)))
    return changes, None


def evict_cached_images(view: StoreView, request: EvictCachedImages) -> tuple[Sequence[Change], EvictedContent]:
    planner = _EvictionPlanner(view)
    evicted: _Manifests = {}
    digests = []
    missing_bytes = request.missing_bytes
    for blob, manifests in planner.rank_content(request.candidates):
        is_sufficient = missing_bytes <= 0 or len(evicted) >= MAX_EVICTED_MANIFESTS
        if is_sufficient and not manifests.keys() <= evicted.keys():
            continue
        evicted |= manifests
        digests.append(blob.digest)
        missing_bytes -= blob.size

    planner.add_abandoned_children(evicted)
    return [*delete_manifests_and_blobs(view, *evicted.values())], EvictedContent(digests=digests)


class _EvictionPlanner:
    def __init__(self, view: StoreView) -> None:
        self._view = view
        self._is_expendable_by_id: dict[str, bool] = {}

    def rank_content(self, candidates: Iterable[Blob]) -> list[tuple[Blob, _Manifests]]:
        """Return the content that can be freed with the manifests that list it, least recently used first.

        Content that is already deleted comes first, because the node is about to release it anyway.
        """
        found = [(blob, self._find_expendable_users(blob.digest)) for blob in candidates]
        freeable = [(blob, manifests) for blob, manifests in found if manifests is not None]
        return sorted(freeable, key=lambda pair: self._list_uses(pair[1]))

    def add_abandoned_children(self, evicted: _Manifests) -> None:
        """Add the other platforms of each evicted index, unless they have a tag, another index or a user of their own."""
        view = self._view
        pending = [*evicted.values()]
        while pending:
            index = pending.pop()
            for digest in index.children:
                child = view.get(RegistryManifest, repository_object_id(index.repository, digest))
                if child is None or child.id in evicted or view.find(RegistryTag, "manifest", child.id):
                    continue
                parents = view.find(RegistryManifest, "names", child.id)
                if all(parent.id in evicted for parent in parents) and self._is_expendable(child):
                    evicted[child.id] = child
                    pending.append(child)

    def _list_uses(self, manifests: _Manifests) -> list[datetime]:
        return sorted((_last_use(self._view, manifest) for manifest in manifests.values()), reverse=True)

    def _find_expendable_users(self, content: str) -> _Manifests | None:
        """Return the manifests that list the content, directly or as an index. Return None if anything has to keep it."""
        view = self._view
        pending: list[RegistryManifest] = []
        for id in registry_content_references(view, content):
            manifest = view.get(RegistryManifest, id)
            direct_users = [manifest] if manifest else view.find(RegistryManifest, "names", id)
            if not direct_users:
                return None  # a push may be about to list it
            pending += direct_users

        users: _Manifests = {}
        while pending:
            manifest = pending.pop()
            if not self._is_expendable(manifest):
                return None
            if manifest.id not in users:
                users[manifest.id] = manifest
                pending += view.find(RegistryManifest, "names", manifest.id)
        return users

    def _is_expendable(self, manifest: RegistryManifest) -> bool:
        view = self._view
        if manifest.id not in self._is_expendable_by_id:
            self._is_expendable_by_id[manifest.id] = (
                is_cached_manifest(view, manifest)
                and not _is_being_pulled(view, manifest)
                and not _is_deployed(view, manifest)
            )
        return self._is_expendable_by_id[manifest.id]


def _is_deployed(view: StoreView, manifest: RegistryManifest) -> bool:
    """Return whether a service or a revision names the manifest, by its digest or by a tag alone."""
    if find_references(view, "image", f"@{manifest.digest}"):
        return True
    return any(is_tag_needed(view, UNPINNED_TAG_PREFIX + name) for name in _list_tag_names(view, manifest))


def _list_tag_names(view: StoreView, manifest: RegistryManifest) -> Iterator[str]:
    """Yield each REPOSITORY:TAG, also under the upstream's name, which a service uses if the cache is a mirror."""
    for tag in view.find(RegistryTag, "manifest", manifest.id):
        yield tag.id
        yield tag.id.partition("/")[2]


def _is_being_pulled(view: StoreView, manifest: RegistryManifest) -> bool:
    blobs = (view.get(RegistryBlob, repository_object_id(manifest.repository, digest)) for digest in manifest.blobs)
    uses = [_last_use(view, manifest), *(blob.idle_since for blob in blobs if blob)]
    return any(_is_recent(view, use, PULL_PROTECTION) for use in uses)


def _last_use(view: StoreView, manifest: RegistryManifest) -> datetime:
    """Return the last recorded use. A pull by tag needs no record of its own, because it revalidates the tag."""
    return max(record.updated_at for record in (manifest, *view.find(RegistryTag, "manifest", manifest.id)))


def _is_recent(view: StoreView, time: datetime, period: timedelta) -> bool:
    return pending_deadline(time, period, view.now) is not None
