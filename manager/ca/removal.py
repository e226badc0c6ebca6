"""Which role a node has with the managers, and nodes that were removed: their certificates are good for nothing at once.

A node is known by its Node object. Only a manager that is behind cannot tell a node that it has not heard of yet from one
that was removed: for it the Cluster object remembers those, as long as their certificates would be good.
"""

from __future__ import annotations

import os
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, SECOND, Cluster, Node
from common.model.node import CAConfig
from manager.store.base import Change, Delete, Put, View

REMOVAL_RETENTION = timedelta(hours=1)
ASSUMED_CERT_LIFETIME = timedelta(
    seconds=CAConfig().node_cert_expiry // SECOND
)  # of a certificate whose end nobody noted
MAX_PARTITION_TIME = timedelta(
    days=30
)  # so long a manager that is out of touch may renew a node that the others removed
SALT_SIZE = 16  # bytes


def effective_role(node: Node) -> str:
    """What the node's certificate should say: manager as long as it is wanted as one, or still in the managers' group."""
    return "manager" if node.spec.role == "manager" or node.manager_status is not None else "worker"


def node_removal_changes(view: View, *nodes: Node) -> list[Change]:
    """What removes the nodes from the cluster, with all that they may do."""
    cluster = next(iter(view.all(Cluster)), None)
    for node in nodes:
        cluster = cluster and _record_removal(cluster, node, view.now)
    return [*map(Delete, nodes), *([Put(rotate_grant_salt(cluster))] if cluster else [])]


def recently_removed_ids(cluster: Cluster, since: datetime) -> list[str]:
    """Ids of the nodes that were removed since then, the last one last. They are remembered for an hour."""
    return sorted((id for id, at in cluster.removed_at.items() if at >= since), key=cluster.removed_at.__getitem__)


def rotate_grant_salt(cluster: Cluster) -> Cluster:
    """With new keys for grants, which nobody knows who is no manager any more."""
    return replace(cluster, grant_salt=os.urandom(SALT_SIZE))


def _record_removal(cluster: Cluster, node: Node, now: datetime) -> Cluster:
    ends = {id: end for id, end in cluster.removed_nodes.items() if end > now}
    times = {id: at for id, at in cluster.removed_at.items() if at > now - REMOVAL_RETENTION}
    return replace(
        cluster,
        removed_nodes={**ends, node.id: _latest_cert_expiry(cluster, node, now)},
        removed_at={**times, node.id: now},
    )


def _latest_cert_expiry(cluster: Cluster, node: Node, now: datetime) -> datetime:
    """When the last certificate of the node is over: also one that it was given a moment ago, and has not been noted, or will be given
    by a manager that does not know yet."""
    life = timedelta(seconds=(cluster.spec.ca_config.node_cert_expiry or CAConfig().node_cert_expiry) // SECOND)
    noted = now + ASSUMED_CERT_LIFETIME if node.certified_until == EPOCH else node.certified_until
    return max(noted, now + life + MAX_PARTITION_TIME)
