"""Applies a user's choice of the node whose data becomes a volume."""

from __future__ import annotations

from common.model import EPOCH, Node, VolumePlacement, VolumeState
from common.model.volume_copy import VOLUME, select_primary_copy
from manager.state.lookup import node_name
from manager.state.volumes.volume_lineage import choose_volume_data, copies_on_node
from manager.state.volumes.volume_losses import record_volume_loss
from manager.store.base import StoreView


def switch_to_chosen_data(view: StoreView, placement: VolumePlacement, node: Node, *, empty: bool) -> VolumePlacement:
    """Return the placement with the node as its primary, and with a record of any loss."""
    if _abandons_data(placement, node):
        taken_at = EPOCH if empty else placement.states.get(node.id, VolumeState()).taken_at
        cause = f"a user chose node {node_name(node)}"
        placement = record_volume_loss(
            view, placement, cause, taken_at, uses_other_data=not empty and taken_at == EPOCH
        )
    return choose_volume_data(view, placement, node.id)


def _abandons_data(placement: VolumePlacement, node: Node) -> bool:
    """Return whether the node holds anything other than the volume that the placement refers to."""
    copy = select_primary_copy(placement, copies_on_node(node, placement.spec.name))
    return copy is None or copy.kind != VOLUME or copy.epoch < placement.epoch
