"""Selects the nodes that store each piece of registry content.

The configured number of nodes is chosen by rendezvous hashing, so every manager computes the same result. An existing holder
keeps the content until enough other nodes have it. Drained nodes do not count, so their content is copied before they are removed.
Content without a holder is assigned too, because a node may still have its image (manager/registry/lost_content.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import Cluster, Node, RegistryBlob, RegistryConfig, RegistryContent, RegistryManifest
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def registry_config(view: StoreView) -> RegistryConfig:
    cluster = next(iter(view.all(Cluster)), None)
    return cluster.registry if cluster else RegistryConfig()


def reconcile_blob_replicas(view: StoreView, content: RegistryContent) -> Iterator[Change]:
    """Yield the change that updates the content's assigned nodes, or deletes the content if no repository references it."""
    if not registry_content_references(view, content.id):
        yield DeleteObject(content)
        return
    desired = _desired_holders(view, content)
    holders = [id for id in content.holders if id in desired]
    if (desired, holders) != (content.assigned_nodes, content.holders):
        yield PutObject(replace(content, assigned_nodes=desired, holders=holders))


def registry_content_references(view: StoreView, content: str) -> set[str]:
    """Return the IDs of the blobs and manifests, in any repository, that refer to this content."""
    blobs = {blob.id for blob in view.find(RegistryBlob, "content", content)}
    return blobs | {manifest.id for manifest in view.find(RegistryManifest, "content", content)}


def is_fully_replicated(view: StoreView, content: RegistryContent) -> bool:
    """Return whether the content is on the configured number of nodes, or on every eligible node."""
    replicas = registry_config(view).copies
    return len(_available_holders(view, content)) >= replicas or not any(
        can_store_registry_blobs(node) and node.id not in content.holders for node in view.all(Node)
    )


def can_store_registry_blobs(node: Node) -> bool:
    return node.status.state == "ready" and node.spec.availability == "active"


def lacks_space_for(node: Node, content: RegistryContent) -> bool:
    """Return whether the node will probably refuse the content, because it would take the space that is reserved for applications."""
    free = node.description.free_space
    return free is not None and free < content.size


def blob_replica_expiry(view: StoreView, node: Node) -> datetime | None:
    """Return when the replicas on an unavailable node are considered lost, or None if the node is ready."""
    if node.status.state == "ready":
        return None
    return node.updated_at + timedelta(seconds=registry_config(view).replace_after)


def _desired_holders(view: StoreView, content: RegistryContent) -> list[str]:
    replicas = registry_config(view).copies
    available = [id for id in _available_holders(view, content) if not _is_drained(view.get(Node, id))]
    if len(available) >= replicas:
        selected = sorted(
            available, key=lambda id: (id not in content.assigned_nodes, _rendezvous_hash(content.id, id))
        )[:replicas]
        return sorted(selected)
    holders = [id for id in content.holders if view.get(Node, id) is not None]
    candidates = [node for node in view.all(Node) if can_store_registry_blobs(node) and node.id not in holders]
    candidates.sort(
        key=lambda node: (
            lacks_space_for(node, content),
            node.description.disk_pressure,
            node.id not in content.assigned_nodes,
            _rendezvous_hash(content.id, node.id),
        )
    )
    return sorted([*holders, *(node.id for node in candidates[: replicas - len(available)])])


def _available_holders(view: StoreView, content: RegistryContent) -> list[str]:
    """Return the holders that are ready, or down but still within the grace period."""
    nodes = [node for id in content.holders if (node := view.get(Node, id)) is not None]
    return [node.id for node in nodes if (due := blob_replica_expiry(view, node)) is None or view.now < due]


def _is_drained(node: Node | None) -> bool:
    return node is not None and node.spec.availability == "drain"


def _rendezvous_hash(digest: str, node_id: str) -> bytes:
    return hashlib.blake2b(f"{digest} {node_id}".encode(), digest_size=8).digest()
