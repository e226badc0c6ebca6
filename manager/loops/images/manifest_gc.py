"""Deletes the registry manifests that deploys pushed, once no service and no retained revision needs them.

common/model/image_collection.py defines the delays. The loop never touches a manifest that a user pushed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from msgspec.structs import replace

from common.model import RegistryManifest, RegistryTag, Service, Stack, TaskSpec
from common.model.image_collection import ImageRetentionPolicy
from common.model.registry import repository_object_id
from common.project_paths import files_repository, is_files_repository
from manager.loops.base import Requeue
from manager.registry.garbage_collection import delete_manifests_and_blobs, has_needed_successor, is_manifest_needed
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.store.resource_keys import (
    IMAGE_DIGEST_PREFIX,
    UNPINNED_TAG_PREFIX,
    revision_image_keys,
    template_resource_keys,
)

MANIFEST_PREFIX = "manifest:"
REPOSITORY_PREFIX = "repository:"


class ManifestGarbageCollector:
    """Keys are "manifest:<id>", "repository:<name>", and the resource keys of image digests and unpinned tags.

    Without a `policy`, it is idle.
    """

    name = "unused images"
    serial = True  # manifests share blobs

    def __init__(self, policy: ImageRetentionPolicy | None) -> None:
        self._policy = policy
        self.kinds = (RegistryManifest, RegistryTag, Service, Stack) if policy else ()

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(change.object, RegistryManifest):
            return _manifest_change_keys(change.object, is_deleted=after is None)
        if isinstance(change.object, RegistryTag):
            tags = (tag for tag in (before, after) if isinstance(tag, RegistryTag))
            return [MANIFEST_PREFIX + repository_object_id(tag.repository, tag.digest) for tag in tags]
        if isinstance(before, Service | None) and isinstance(after, Service | None):
            return [*_service_change_keys(before, after)]
        old, new = (stack.revisions if isinstance(stack, Stack) else [] for stack in (before, after))
        keys = _changed_image_keys(map(revision_image_keys, old), map(revision_image_keys, new)) if old != new else []
        if isinstance(change.object, Stack) and (before is None or after is None):
            keys.append(REPOSITORY_PREFIX + files_repository(change.object.spec.name))
        return keys

    def start(self, view: StoreView) -> Iterable[str]:
        return [MANIFEST_PREFIX + manifest.id for manifest in view.all(RegistryManifest) if manifest.collection]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        if key.startswith(MANIFEST_PREFIX):
            manifest = view.get(RegistryManifest, key.removeprefix(MANIFEST_PREFIX))
            return self._reconcile_manifest(view, key, manifest) if manifest else []
        manifests = (manifest for manifest in _manifests_named_by(view, key) if manifest.collection)
        return [Requeue(MANIFEST_PREFIX + manifest.id, view.now) for manifest in manifests]

    def _reconcile_manifest(self, view: StoreView, key: str, manifest: RegistryManifest) -> list[Change | Requeue]:
        if manifest.collection is None or self._policy is None:
            return []
        state = manifest.collection.after_check(view.now, is_needed=is_manifest_needed(view, manifest))
        if state != manifest.collection:
            return [PutObject(replace(manifest, collection=state))]
        if state.unneeded_since is None:
            return []
        is_tagged = bool(view.find(RegistryTag, "manifest", manifest.id))
        is_replaced = not is_tagged or has_needed_successor(view, manifest)
        is_latest_build = is_tagged and not is_files_repository(manifest.repository)
        expiry = self._policy.expiry(state, is_replaced=is_replaced, is_latest_build=is_latest_build)
        if expiry is None:
            return []
        return [Requeue(key, expiry)] if view.now < expiry else [*delete_manifests_and_blobs(view, manifest)]


def _manifest_change_keys(manifest: RegistryManifest, *, is_deleted: bool) -> list[str]:
    """Return the key of a collectible manifest, or the keys of the manifests that a deleted one kept alive."""
    if not is_deleted:
        return [MANIFEST_PREFIX + manifest.id] if manifest.collection else []
    digests = filter(None, (*manifest.children, manifest.subject))
    return [MANIFEST_PREFIX + repository_object_id(manifest.repository, digest) for digest in digests]


def _manifests_named_by(view: StoreView, key: str) -> Iterator[RegistryManifest]:
    if key.startswith(IMAGE_DIGEST_PREFIX):
        yield from view.find(RegistryManifest, "digest", key.removeprefix(IMAGE_DIGEST_PREFIX))
    elif key.startswith(REPOSITORY_PREFIX):
        yield from view.find(RegistryManifest, "repository", key.removeprefix(REPOSITORY_PREFIX))
    elif (tag := view.get(RegistryTag, key.removeprefix(UNPINNED_TAG_PREFIX))) and (
        manifest := view.get(RegistryManifest, repository_object_id(tag.repository, tag.digest))
    ):
        yield manifest


def _service_change_keys(before: Service | None, after: Service | None) -> Iterator[str]:
    """Yield the keys that entered or left the current spec, the previous spec or the past templates."""
    for old, new in zip(_templates_by_role(before), _templates_by_role(after), strict=True):
        if old != new:
            yield from _changed_image_keys(map(template_resource_keys, old), map(template_resource_keys, new))


def _templates_by_role(service: Service | None) -> tuple[list[TaskSpec], ...]:
    if service is None:
        return [], [], []
    previous = [service.previous_spec.task_template] if service.previous_spec else []
    return [service.spec.task_template], previous, [*service.past_templates.values()]


def _changed_image_keys(before: Iterable[Iterable[str]], after: Iterable[Iterable[str]]) -> list[str]:
    changed = {*chain.from_iterable(before)} ^ {*chain.from_iterable(after)}
    return sorted(key for key in changed if key.startswith((IMAGE_DIGEST_PREFIX, UNPINNED_TAG_PREFIX)))
