"""Keeps each volume's placement in line with the lineages and epochs that nodes report (manager/state/volumes/volume_lineage.py)."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta

from common.model import Node, VolumePlacement
from manager.loops.base import Requeue
from manager.state.volumes.volume_lineage import adopt_reported_data, changed_volume_names
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, ObjectChange, PutObject, StoreView

VERIFICATION_POLL_INTERVAL = timedelta(seconds=2)  # while a restored placement waits for nodes to connect


class VolumeLineageLoop:
    """Keys are volume names."""

    name = "lineage"
    serial = False
    kinds = (Node, VolumePlacement)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.object, VolumePlacement):
            return (change.object.spec.name,)
        return changed_volume_names(change.before, change.after)

    def start(self, view: StoreView) -> Iterable[str]:
        return [placement.spec.name for placement in view.all(VolumePlacement)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        placement = find_volume_placement(view, key)
        if placement is None:
            return []
        if (updated := adopt_reported_data(view, placement)) != placement:
            return [PutObject(updated)]
        return [Requeue(key, view.now + VERIFICATION_POLL_INTERVAL)] if placement.unverified else []
