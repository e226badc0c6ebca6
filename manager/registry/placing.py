"""Which nodes keep which bytes of the registry: on so many as the cluster's settings say, spread by chance that every manager
computes alike. A holder goes on being wanted until enough others have what it has."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import Cluster, Node, RegistryBlob, RegistryConfig, RegistryContent, RegistryManifest
from manager.store.base import Change, Delete, Put, View


def registry_config(view: View) -> RegistryConfig:
    cluster = next(iter(view.all(Cluster)), None)
    return cluster.registry if cluster else RegistryConfig()


def reconcile_content(view: View, content: RegistryContent) -> Iterator[Change]:
    """What has to change so that the content is where it should be. What no repository has any more goes."""
    if not content_references(view, content.id):
        yield Delete(content)
        return
    wanted = _desired_holders(view, content)
    holders = [id for id in content.holders if id in wanted]
    if (wanted, holders) != (content.wanted, content.holders):
        yield Put(replace(content, wanted=wanted, holders=holders))


def content_references(view: View, content: str) -> set[str]:
    """Ids of the repositories' blobs and manifests that are these bytes."""
    blobs = {blob.id for blob in view.find(RegistryBlob, "content", content)}
    return blobs | {manifest.id for manifest in view.find(RegistryManifest, "content", content)}


def is_fully_replicated(view: View, content: RegistryContent) -> bool:
    """Whether it is on as many nodes as wanted, or on all that can be had."""
    enough = registry_config(view).copies
    return len(_available_holders(view, content)) >= enough or not any(
        can_store_content(node) and node.id not in content.holders for node in view.all(Node)
    )


def can_store_content(node: Node) -> bool:
    return node.status.state == "ready" and node.spec.availability == "active"


def replica_expiry(view: View, node: Node) -> datetime | None:
    """When what the node has counts no more, unless it comes back; None where that is not in sight."""
    if node.status.state == "ready":
        return None
    return node.updated_at + timedelta(seconds=registry_config(view).patience)


def _desired_holders(view: View, content: RegistryContent) -> list[str]:
    copies = registry_config(view).copies
    good = _available_holders(view, content)
    if len(good) >= copies:
        kept = sorted(good, key=lambda id: (id not in content.wanted, _rendezvous_hash(content.id, id)))[:copies]
        return sorted(kept)
    holders = [id for id in content.holders if view.get(Node, id) is not None]
    if not holders:  # nobody could give it away
        return []
    able = [node.id for node in view.all(Node) if can_store_content(node) and node.id not in holders]
    able.sort(key=lambda id: (id not in content.wanted, _rendezvous_hash(content.id, id)))
    return sorted([*holders, *able[: copies - len(good)]])


def _available_holders(view: View, content: RegistryContent) -> list[str]:
    """Holders that are there, or will hardly be away for long."""
    nodes = [node for id in content.holders if (node := view.get(Node, id)) is not None]
    return [node.id for node in nodes if (due := replica_expiry(view, node)) is None or view.now < due]


def _rendezvous_hash(digest: str, node_id: str) -> bytes:
    return hashlib.blake2b(f"{digest} {node_id}".encode(), digest_size=8).digest()
