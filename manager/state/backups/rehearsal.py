"""Identifies a cluster that `shoal cluster recover --rehearse` created. It remains a rehearsal for as long as it exists."""

from __future__ import annotations

from common.model import Cluster
from manager.store.base import StoreView

REHEARSAL_REASON = "this cluster is a recovery rehearsal"


def is_rehearsal(view: StoreView) -> bool:
    return any(cluster.is_rehearsal for cluster in view.all(Cluster))
