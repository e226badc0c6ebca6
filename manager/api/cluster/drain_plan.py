"""Predicts where volumes will be after a drain, with the rules of the loops that move them."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.model import Node, VolumePlacement
from manager.loops.volumes.slot_volume_moves import plan_anonymous_volume_moves
from manager.loops.volumes.volume_moves import choose_volume_move_target, promote_replica
from manager.scheduling.scheduler.replicas import can_host_volumes
from manager.state.overlay_view import UncommittedChangesView
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.volume_lineage import describe_placement_conflict
from manager.store.base import StoreView


class DrainPlan:
    """Holds a `view` in which the ready nodes are drained, and every volume that can leave them has moved."""

    def __init__(self, view: StoreView, nodes: Sequence[Node]) -> None:
        self.view = UncommittedChangesView(view)
        self.moved_volumes: list[str] = []

        ready = [node for node in nodes if node.status.state == "ready"]
        drained = [replace(node, spec=replace(node.spec, availability="drain")) for node in ready]
        for node in drained:
            self.view.put(node)
        for node in drained:
            for placement in plan_anonymous_volume_moves(self.view, node):
                self.view.put(placement)

        moves = [move for node in drained for move in self._find_moves(node)]
        for placement, target_id in moves:
            self.view.put(promote_replica(placement, target_id))
            self.moved_volumes.append(placement.spec.name)

    def _find_moves(self, node: Node) -> list[tuple[VolumePlacement, str]]:
        moves = []
        for placement in self.view.find(VolumePlacement, "primary", node.id):
            if placement.retired or placement.pending_removal or describe_placement_conflict(self.view, placement):
                continue
            target_id = choose_volume_move_target(self.view, colocated_volumes(self.view, placement))
            if can_host_volumes(self.view.get(Node, target_id)):
                moves.append((placement, target_id))
        return moves
