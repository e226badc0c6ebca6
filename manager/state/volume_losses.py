"""Records and describes data loss: a volume that continues from a replica or empty, without its primary's latest data.

A loss is stored in the volume's placement, in the same commit as the change that causes it, and stays there until a user
acknowledges it. Every report (`service ps`, `volume ls`, `doctor`, events, notifications and metrics) reads this record.
"""

from __future__ import annotations

from datetime import datetime

from msgspec.structs import replace

from common.model import EPOCH, Node, VolumeLoss, VolumePlacement
from manager.state.lookup import node_name
from manager.store.base import StoreView

MAX_LOSSES = 20  # per volume; the oldest are dropped


def record_volume_loss(
    view: StoreView, placement: VolumePlacement, cause: str, replica_taken_at: datetime = EPOCH
) -> VolumePlacement:
    """Return the placement with a record that the data on its current primary is abandoned.

    Call this before changing `primary` or `epoch`. `cause` is a clause such as "node db1 was removed". `replica_taken_at` is the
    snapshot time of the replica that takes over, if any. An epoch is lost only once: a second call keeps the first record, and
    updates only its `replica_taken_at`.
    """
    if (known := next((loss for loss in placement.losses if loss.epoch == placement.epoch), None)) is not None:
        updated = replace(known, replica_taken_at=replica_taken_at)
        return replace(placement, losses=[updated if loss is known else loss for loss in placement.losses])
    node = view.get(Node, placement.primary)
    loss = VolumeLoss(
        at=view.now,
        cause=cause,
        node_id=placement.primary,
        node_name=node_name(node) if node else "",
        epoch=placement.epoch,
        replica_taken_at=replica_taken_at,
    )
    return replace(placement, losses=[*placement.losses, loss][-MAX_LOSSES:])
