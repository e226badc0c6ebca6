"""Reprovisions the volumes of databases that do their own replication.

Once the volume's primary node has been unreachable for long enough, the volume is marked `released`. A task may then start with an
empty volume on another node and recover its data from the other database members. The old node stays the primary if it returns before
the scheduler finds another node.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from common.model import Node, VolumePlacement
from manager.state.volumes import has_replica, is_node_ready
from manager.store.base import StoreView


def release_volume_if_node_lost(
    view: StoreView, placement: VolumePlacement, heartbeat_age: Callable[[str], float]
) -> tuple[VolumePlacement, float]:
    """Return the placement with `released` updated, and the seconds until a release is due (0 if none is pending)."""
    is_lost = view.get(Node, placement.primary) is not None and not is_node_ready(view, placement.primary)
    if not is_lost or not placement.spec.reprovision or has_replica(view, placement):
        return replace(placement, released=False), 0
    remaining = 0 if placement.released else placement.spec.failover_after / 10**9 - heartbeat_age(placement.primary)
    return replace(placement, released=remaining <= 0), max(remaining, 0)
