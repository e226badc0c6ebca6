"""Advances a root CA rotation as the nodes catch up. The phases are defined in manager/auth/ca/rotation.py.

If the old root cross-signed the new root, the first phase does not wait for down nodes: they can verify the new root when they return.
The last phase waits until every node has renewed its certificate or been removed, because a node without a certificate from the new
root would be locked out.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from common.model import Cluster, Node
from manager.auth.ca.rotation import (
    finish_root_rotation,
    must_renew_certificate,
    switch_to_new_root_ca,
    trusts_all_roots,
)
from manager.auth.ca.user_certificates import complete_root_records
from manager.loops.base import Requeue
from manager.state.vault import Vault
from manager.store.base import Change, ObjectChange, PutObject, StoreView

QUEUE_KEY = "root"
BATCH_SIZE = 100  # users per commit


class RootCARotationLoop:
    name = "root rotation"
    serial = False
    kinds = (Cluster, Node)

    def __init__(self, vault: Vault) -> None:
        self._vault = vault

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return [QUEUE_KEY] if _affects_rotation(change) else []

    def start(self, view: StoreView) -> Iterable[str]:
        return [QUEUE_KEY]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None or cluster.root_rotation is None:
            return []
        nodes, rotation = view.all(Node), cluster.root_rotation
        if rotation.issuing:
            if any(must_renew_certificate(cluster, node) for node in nodes):
                return []
            return [PutObject(finish_root_rotation(cluster, self._vault))]

        if users := [*islice(complete_root_records(view, cluster), BATCH_SIZE)]:
            return [*map(PutObject, users), Requeue(QUEUE_KEY, view.now)]

        bridged = bool(rotation.root.cross_signed)
        if all(trusts_all_roots(cluster, node) for node in nodes if not (bridged and node.status.state == "down")):
            return [PutObject(switch_to_new_root_ca(cluster))]
        return []


def _affects_rotation(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if isinstance(after, Cluster):
        return after.root_rotation is not None
    if not isinstance(change.object, Node):
        return False
    return not (
        isinstance(before, Node)
        and isinstance(after, Node)
        and before.description.tls_info == after.description.tls_info
        and before.status.state == after.status.state
    )
