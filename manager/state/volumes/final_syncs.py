"""Compares a volume's replicas with the final sync that its primary reported when it shut down (`NodeShutdown.final_syncs`)."""

from __future__ import annotations

from common.model import Node, VolumePlacement
from manager.state.volumes.volume_lineage import find_replica_states, has_current_replica
from manager.store.base import StoreView


def has_final_sync(view: StoreView, placement: VolumePlacement, node_id: str) -> bool:
    """Return whether the node's replica has everything that the primary wrote before a clean shutdown."""
    primary = view.get(Node, placement.primary)
    if primary is None or primary.status.shutdown is None:
        return False
    replica = find_replica_states(view, placement).get(node_id)
    if replica is None or not has_current_replica(placement, node_id):
        return False
    return replica.taken_at == primary.status.shutdown.final_syncs.get(placement.spec.name)


def has_missed_final_sync(view: StoreView, placement: VolumePlacement, node_id: str) -> bool:
    """Return whether the primary has shut down cleanly, without sending its last writes to the node."""
    primary = view.get(Node, placement.primary)
    if primary is None or primary.status.shutdown is None:
        return False
    return not has_final_sync(view, placement, node_id)
