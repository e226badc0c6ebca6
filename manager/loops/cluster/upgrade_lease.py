"""Restores the heartbeat period when the client of `shoal cluster upgrade` stops renewing its lease."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.model import Cluster
from common.upgrade_lease import LEASE_LABEL, end_lease, find_active_lease
from manager.loops.base import Requeue
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class UpgradeLeaseLoop:
    """The key is the cluster's ID."""

    name = "upgrade lease"
    serial = False
    kinds = (Cluster,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return [cluster.id for cluster in view.all(Cluster)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        cluster = view.get(Cluster, key)
        if cluster is None or LEASE_LABEL not in cluster.spec.labels:
            return []
        if lease := find_active_lease(cluster.spec.labels, view.now):
            return [Requeue(key, lease.expires_at)]

        labels, period = end_lease(cluster.spec.labels, cluster.spec.dispatcher.heartbeat_period)
        dispatcher = replace(cluster.spec.dispatcher, heartbeat_period=period)
        spec = replace(cluster.spec, labels=labels, dispatcher=dispatcher)
        return [PutObject(replace(cluster, spec=spec))]
