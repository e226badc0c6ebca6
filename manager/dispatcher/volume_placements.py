"""Builds the volume placements that are sent to the nodes that hold, or should hold, a volume's data."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import EPOCH, Node, Version, VolumeLoss, VolumePlacement, VolumeState
from manager.state.volumes.volume_lineage import changed_volume_names, find_replica_states
from manager.store.base import ObjectChange, StoreView
from manager.store.indices import placement_node_ids


def volume_placement_for_node(view: StoreView, id: str, node_id: str) -> VolumePlacement | None:
    """Return the placement as it is sent to a node, with the addresses of the other nodes, or None if the node is not involved.

    `states` only lists the nodes that have a replica. The full states change constantly and would cause repeated updates.
    """
    placement = view.get(VolumePlacement, id)
    if placement is None or node_id not in placement_node_ids(placement):
        return None
    others = (view.get(Node, other) for other in sorted({*placement_node_ids(placement)} - {node_id}))
    addresses = {
        other.id: other.description.peer_address for other in others if other and other.description.peer_address
    }
    replicas = dict.fromkeys(sorted(find_replica_states(view, placement)), VolumeState(epoch=1))
    return replace(
        placement,
        states=replicas,
        addresses=addresses,
        moves_for_shutdown=False,
        tracks_lineage=True,
        path_history=[],
        path_services=[],
        writer_images=[],
        failover_wait=None,
        failover_request=None,
        unreachable_replicas={},
        backed_up_at=EPOCH,
        backups_by_node={},
        losses=[VolumeLoss(epoch=loss.epoch) for loss in placement.losses],
        version=Version(),
        updated_at=EPOCH,
    )


def nodes_affected_by_placement(change: ObjectChange) -> set[str]:
    return {
        id
        for placement in (change.before, change.after)
        if isinstance(placement, VolumePlacement)
        for id in placement_node_ids(placement)
    }


def placements_affected_by_node(view: StoreView, change: ObjectChange) -> Iterator[VolumePlacement]:
    """Yield the placements that involve a node whose peer address or copy of the volume has changed, or that was removed."""
    before, after = change.before, change.after
    if not isinstance(before, Node):
        return
    if not isinstance(after, Node) or before.description.peer_address != after.description.peer_address:
        yield from view.find(VolumePlacement, "node", before.id)
    else:
        for name in changed_volume_names(before, after):
            yield from view.find(VolumePlacement, "name", name)
