"""Marks previews for deletion when they expire, and removes those that are marked.

A removal has steps, and each commit performs the first one that has anything left to do, so a new leader simply continues. Each
commit also writes the preview's record. That fails if the record has changed or was deleted, and otherwise triggers the next step.

Nodes receive a request with the record's ID (common/preview_data.py). It outlives the record until every node has confirmed it.
Certificates count toward the group's weekly budget, so their controller deletes them later.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta
from itertools import islice

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.model import (
    Node,
    Preview,
    PreviewGroup,
    RegistryBlob,
    RegistryManifest,
    Service,
    SlotPin,
    Stack,
    StackVariables,
    Volume,
)
from common.model.service import StopProgress
from common.preview_data import build_removal_request, read_preview_id, removal_request_id
from manager.loops.base import Requeue
from manager.registry.garbage_collection import is_unreferenced, reachable_manifest_ids
from manager.registry.mutations import delete_manifests
from manager.state.previews.previews import find_preview_group, preview_expiry
from manager.state.removal.preview_objects import (
    describe_removal_blockers,
    describe_resource_uses,
    describe_volume_uses,
    find_manifest_references,
    find_preview_placements,
    find_preview_repositories,
    find_preview_resources,
    find_preview_services,
)
from manager.state.volumes.preview_volumes import without_preview_volumes
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView

STOP_TIMEOUT = 10  # seconds until SIGKILL; a longer grace period would protect data that is about to be deleted
NODE_CONFIRMATION_TIMEOUT = timedelta(seconds=30)  # for connected nodes; the others are not awaited
BLOCKER_POLL_INTERVAL = timedelta(seconds=10)
REGISTRY_BATCH_SIZE = 100  # manifests or blobs per repository and commit
_GROUP_PREFIX = "group:"
_REMOVING = "removing"


class PreviewRemovalLoop:
    """Keys are preview IDs, "group:<name>", and "removing" for all previews that are marked for deletion."""

    name = "previews"
    serial = True
    kinds = (Preview, PreviewGroup, Service, Node)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.object:
            case Preview(id=id):
                return (id,)
            case PreviewGroup() as group:
                return (_GROUP_PREFIX + group.spec.name,)
            case Service() if change.after is None:
                return (_REMOVING,)
            case Node() if _relevant_node_fields(change.before) != _relevant_node_fields(change.after):
                return (_REMOVING,)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [preview.id for preview in view.all(Preview)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        if key == _REMOVING:
            return [Requeue(each.id, view.now) for each in view.find(Preview, "pending_delete", "true")]
        if key.startswith(_GROUP_PREFIX):
            return [Requeue(each.id, view.now) for each in view.find(Preview, "group", key.removeprefix(_GROUP_PREFIX))]

        preview = view.get(Preview, key)
        if preview is None:
            return []
        if not preview.pending_delete:
            return [_expire(view, preview)]

        if changes := [*_remove_services(view, preview)]:
            return [PutObject(preview), *changes]
        if find_preview_services(view, preview.spec.name):
            # The reaper deletes each one when its tasks have exited.
            return [Requeue(preview.id, view.now + BLOCKER_POLL_INTERVAL)]

        for step in (_delete_stack_objects, _delete_images, _delete_volumes):
            if changes := [*step(view, preview)]:
                return [PutObject(preview), *changes]
        return [*_delete_record(view, preview)]


def _relevant_node_fields(node: object) -> object:
    return (node.status.state, node.description.removed_volumes) if isinstance(node, Node) else None


def _expire(view: StoreView, preview: Preview) -> Change | Requeue:
    group = find_preview_group(view, preview.spec.group)
    if group is not None and view.now < (expiry := preview_expiry(preview, group)):
        return Requeue(preview.id, expiry)
    return PutObject(replace(preview, pending_delete=True))


def _remove_services(view: StoreView, preview: Preview) -> Iterator[Change]:
    """Remove the services and their revisions, so that any remaining reference comes from outside the preview."""
    for service in find_preview_services(view, preview.spec.name):
        has_other_timeout = service.stop is not None and service.stop.timeout != STOP_TIMEOUT
        if not service.pending_delete or has_other_timeout:
            stop = StopProgress(timeout=STOP_TIMEOUT)
            yield PutObject(replace(service, pending_delete=True, stopped=True, stop=stop))
        elif service.stop and service.stop.kill_at and view.now >= service.stop.kill_at + NODE_CONFIRMATION_TIMEOUT:
            yield PutObject(replace(service, stop=None))  # the reaper then no longer waits for its tasks
    yield from map(DeleteObject, view.find(Stack, "name", preview.spec.name))


def _delete_stack_objects(view: StoreView, preview: Preview) -> Iterator[Change]:
    stack = preview.spec.name
    for resource in find_preview_resources(view, stack):
        if not any(describe_resource_uses(view, resource)):
            yield DeleteObject(resource)
    yield from map(DeleteObject, view.find(StackVariables, "name", stack))
    yield from map(DeleteObject, view.find(SlotPin, "stack", stack))

    for request in view.all(Volume):
        labels = request.spec.labels
        if labels.get(STACK_LABEL) == stack and not read_preview_id(labels):
            yield DeleteObject(request)  # `down -v` requests by name, which must not outlive the record


def _delete_images(view: StoreView, preview: Preview) -> Iterator[Change]:
    for repository in find_preview_repositories(view, preview.spec.name):
        manifests = view.find(RegistryManifest, "repository", repository)
        needed = reachable_manifest_ids(view, (each for each in manifests if find_manifest_references(view, each)))
        if unneeded := [manifest for manifest in manifests if manifest.id not in needed]:
            yield from delete_manifests(view, *unneeded[-REGISTRY_BATCH_SIZE:])
        else:
            blobs = (blob for blob in view.find(RegistryBlob, "repository", repository) if is_unreferenced(view, blob))
            yield from map(DeleteObject, islice(blobs, REGISTRY_BATCH_SIZE))


def _delete_volumes(view: StoreView, preview: Preview) -> Iterator[Change]:
    """Request that the nodes delete the preview's data. One request covers all volumes, so it waits while any is needed."""
    if any(describe_volume_uses(view, preview.spec.name)):
        return
    yield from map(DeleteObject, find_preview_placements(view, preview.spec.name))
    if view.get(Volume, removal_request_id(preview.id)) is None:
        yield PutObject(build_removal_request(preview))


def _delete_record(view: StoreView, preview: Preview) -> Iterator[Change | Requeue]:
    request = view.get(Volume, removal_request_id(preview.id))
    if request is None or describe_removal_blockers(view, preview):
        yield Requeue(preview.id, view.now + BLOCKER_POLL_INTERVAL)
        return

    unconfirmed = [node for node in view.all(Node) if request.id not in node.description.removed_volumes]
    deadline = pending_deadline(request.created_at, NODE_CONFIRMATION_TIMEOUT, view.now)
    if deadline and any(node.status.state == "ready" for node in unconfirmed):
        yield Requeue(preview.id, deadline)
        return

    for node in unconfirmed:
        if preview.id in node.description.preview_volumes:
            description = without_preview_volumes(view, node.description, preview.id, preview.spec.name)
            yield PutObject(replace(node, description=description))
    if not unconfirmed:
        yield DeleteObject(request)
    yield DeleteObject(preview)
