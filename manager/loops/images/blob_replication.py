"""Keeps each registry blob on the configured number of nodes, and deletes unreferenced blobs.

Blobs on a node that is down are replicated elsewhere after a grace period. manager/registry/replication.py selects the nodes.
Content that stays without a holder is deleted (manager/registry/lost_content.py).
"""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Cluster, Node, RegistryBlob, RegistryContent, RegistryManifest
from manager.loops.base import Requeue
from manager.registry.garbage_collection import BLOB_GRACE_PERIOD, is_unreferenced
from manager.registry.lost_content import SALVAGE_PERIOD
from manager.registry.mutations import delete_lost_content
from manager.registry.replication import (
    blob_replica_expiry,
    can_store_registry_blobs,
    reconcile_blob_replicas,
    registry_config,
)
from manager.store.base import Change, DeleteObject, ObjectChange, StoreView

ALL_KEY, NODE_PREFIX = "all", "node:"
PENDING_KEY = "pending"


class BlobReplicationLoop:
    """Keys are content IDs, "node:<id>", "all", and "pending" for the content that an assigned node does not have yet."""

    name = "copies"
    serial = False
    kinds = (RegistryBlob, RegistryManifest, RegistryContent, Node, Cluster)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        match change.object:
            case RegistryBlob(content=content) | RegistryManifest(content=content):
                return (content,) if before is None or after is None else ()
            case RegistryContent(id=content):
                return (content,)
            case Node(id=id):
                if _node_availability(before) != _node_availability(after):
                    return (f"{NODE_PREFIX}{id}", PENDING_KEY)
                return (PENDING_KEY,) if _node_space(before) != _node_space(after) else ()
            case Cluster():
                return (ALL_KEY,) if _registry_settings(before) != _registry_settings(after) else ()
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        nodes = (f"{NODE_PREFIX}{node.id}" for node in view.all(Node) if not can_store_registry_blobs(node))
        return (ALL_KEY, *nodes, *(content.id for content in view.all(RegistryContent) if not content.holders))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        if key in (ALL_KEY, PENDING_KEY):
            contents = view.all(RegistryContent) if key == ALL_KEY else view.find(RegistryContent, "pending", "true")
            return [change for content in contents for change in reconcile_blob_replicas(view, content)]
        if key.startswith(NODE_PREFIX):
            return _reconcile_node(view, key)
        content = view.get(RegistryContent, key)
        return _reconcile_content(view, content) if content is not None else []


def _reconcile_content(view: StoreView, content: RegistryContent) -> list[Change | Requeue]:
    changes: list[Change | Requeue] = [*reconcile_blob_replicas(view, content)]
    if changes or content.holders:
        return changes
    due = content.updated_at + SALVAGE_PERIOD
    return [Requeue(content.id, due)] if view.now < due else [*delete_lost_content(view, content)]


def _reconcile_node(view: StoreView, key: str) -> list[Change | Requeue]:
    """Reconcile the content assigned to a node and, if the node can accept more, all under-replicated content."""
    node = view.get(Node, key.removeprefix(NODE_PREFIX))
    affected = {content.id: content for content in view.find(RegistryContent, "node", key.removeprefix(NODE_PREFIX))}
    if node is not None and can_store_registry_blobs(node):
        for count in range(registry_config(view).copies):
            affected |= {content.id: content for content in view.find(RegistryContent, "count", str(count))}
        for drained in view.find(Node, "availability", "drain"):
            affected |= {content.id: content for content in view.find(RegistryContent, "node", drained.id)}
    changes: list[Change | Requeue] = [
        change for content in affected.values() for change in reconcile_blob_replicas(view, content)
    ]
    due = blob_replica_expiry(view, node) if node is not None else None
    if due is not None and view.now < due and affected:
        changes.append(Requeue(key, due))
    return changes


def _node_availability(node: object) -> tuple[str, str] | None:
    return (node.status.state, node.spec.availability) if isinstance(node, Node) else None


def _node_space(node: object) -> tuple[int | None, bool] | None:
    return (node.description.free_space, node.description.disk_pressure) if isinstance(node, Node) else None


def _registry_settings(cluster: object) -> object:
    return cluster.registry if isinstance(cluster, Cluster) else None


class BlobGarbageCollector:
    """Deletes blobs that no manifest in their repository has referenced for a day. Keys are blob IDs."""

    name = "idle blobs"
    serial = False
    kinds = (RegistryBlob,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.after.id,) if isinstance(change.after, RegistryBlob) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [blob.id for blob in view.all(RegistryBlob) if is_unreferenced(view, blob)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        blob = view.get(RegistryBlob, key)
        if blob is None or not is_unreferenced(view, blob):
            return []
        due = blob.idle_since + BLOB_GRACE_PERIOD
        return [DeleteObject(blob)] if due <= view.now else [Requeue(key, due)]
