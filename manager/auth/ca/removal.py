"""Determines a node's effective role, and revokes the certificates of removed nodes immediately.

A node is authorized by the existence of its Node object. A lagging manager cannot distinguish a new node from a removed one, so
the Cluster object lists removed nodes until their certificates expire.
"""

from __future__ import annotations

import os
from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Cluster, Node
from common.model.node import CAConfig
from manager.store.base import Change, DeleteObject, PutObject, StoreView

REMOVAL_RETENTION = timedelta(hours=1)
ASSUMED_CERT_LIFETIME = timedelta(seconds=CAConfig().node_cert_expiry // SECOND)  # if no expiry was recorded
MAX_PARTITION_TIME = timedelta(days=30)  # how long a partitioned manager might still renew a removed node
NEVER = datetime(9999, 1, 1, tzinfo=UTC)
SALT_SIZE = 16  # bytes


def effective_role(node: Node) -> str:
    """Return the role for the node's certificate: manager if the spec requests it or the node is still in the consensus group."""
    return "manager" if node.spec.role == "manager" or node.manager_status is not None else "worker"


def node_removal_changes(view: StoreView, *nodes: Node) -> list[Change]:
    cluster = next(iter(view.all(Cluster)), None)
    for node in nodes:
        cluster = cluster and _record_removal(cluster, node, view.now)
    return [*map(DeleteObject, nodes), *([PutObject(rotate_grant_salt(cluster))] if cluster else [])]


def recently_removed_node_ids(cluster: Cluster, since: datetime) -> list[str]:
    """Return the IDs of the nodes removed since `since`, oldest first. Removal times are retained for an hour."""
    return sorted((id for id, at in cluster.removed_at.items() if at >= since), key=cluster.removed_at.__getitem__)


def rotate_grant_salt(cluster: Cluster) -> Cluster:
    """Return `cluster` with a new salt, so that former managers cannot derive the grant keys."""
    return replace(cluster, grant_salt=os.urandom(SALT_SIZE))


def _record_removal(cluster: Cluster, node: Node, now: datetime) -> Cluster:
    expiries = {id: expiry for id, expiry in cluster.removed_nodes.items() if expiry > now}
    times = {id: at for id, at in cluster.removed_at.items() if at > now - REMOVAL_RETENTION}
    return replace(
        cluster,
        removed_nodes={**expiries, node.id: _latest_cert_expiry(cluster, node, now)},
        removed_at={**times, node.id: now},
    )


def _latest_cert_expiry(cluster: Cluster, node: Node, now: datetime) -> datetime:
    """Return the latest time at which any certificate of the node can expire, even if unrecorded or from a stale manager."""
    if node.was_manager or node.demoted_at != EPOCH:
        return NEVER  # its disk, or a copy of it, has the CA's key and renews its own certificate
    lifetime = timedelta(seconds=(cluster.spec.ca_config.node_cert_expiry or CAConfig().node_cert_expiry) // SECOND)
    recorded = now + ASSUMED_CERT_LIFETIME if node.certified_until == EPOCH else node.certified_until
    return max(recorded, now + lifetime + MAX_PARTITION_TIME)
