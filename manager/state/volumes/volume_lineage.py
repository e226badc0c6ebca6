"""Compares a volume's placement with the copies that nodes report, by lineage and epoch (see common/model/volume_copy.py).

Nodes know more than the store if the cluster state was restored from a backup, or if the volume predates its placement. If their
reports identify the current data, the placement follows them. If they do not, the volume has a conflict: its tasks wait, and it neither
moves nor fails over, until the missing node reports or a user runs `shoal volume choose`. So does a volume whose only copy was on a
removed node.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.model import EPOCH, Node, VolumePlacement, VolumeState
from common.model.volume_copy import DELETED, REPLICA, VOLUME, VolumeCopy, awaits_adoption, select_primary_copy
from manager.state.lookup import node_name, summarize_names
from manager.state.volumes.restore_waits import describe_restore_wait, needs_restore_if_lost
from manager.state.volumes.volume_losses import record_volume_loss
from manager.store.base import StoreView


class ReportedCopy(NamedTuple):
    node: Node
    copy: VolumeCopy


def copies_on_node(node: Node | None, name: str) -> list[VolumeCopy]:
    """Return the node's copies of a volume. Nothing is known about a volume that the node reports only by name."""
    if node is None:
        return []
    copies = (node.description.volume_copies or {}).get(name, [])
    is_undescribed = name in (node.description.volumes or ()) and all(copy.kind != VOLUME for copy in copies)
    return [*copies, VolumeCopy()] if is_undescribed else copies


def changed_volume_names(before: object, after: object) -> list[str]:
    """Return the names of the volumes whose reported copies differ between two versions of a node. Either may be None."""
    old, new = (node.description.volume_copies or {} if isinstance(node, Node) else {} for node in (before, after))
    return [] if old == new else sorted(name for name in {*old, *new} if old.get(name) != new.get(name))


def find_reported_copies(view: StoreView, name: str) -> list[ReportedCopy]:
    """Return the volumes and replicas of this name on all nodes, ordered by node name."""
    nodes = {node.id: node for index in ("volume", "volume_copy") for node in view.find(Node, index, name)}
    return [
        ReportedCopy(node, copy)
        for node in sorted(nodes.values(), key=node_name)
        for copy in copies_on_node(node, name)
        if copy.kind != DELETED
    ]


def has_current_replica(placement: VolumePlacement, node_id: str) -> bool:
    """Return whether the node has a replica from the current epoch, though not necessarily the latest snapshot."""
    state = placement.states.get(node_id)
    return state is not None and state.taken_at != EPOCH and state.epoch == placement.epoch


def list_current_replicas(placement: VolumePlacement) -> list[str]:
    """Return the IDs of the nodes whose replicas count toward the volume's `copies`."""
    return [id for id in placement.replicas if has_current_replica(placement, id)]


def find_replica_states(view: StoreView, placement: VolumePlacement) -> dict[str, VolumeState]:
    """Return the states of the complete replicas that can replace the primary, by node ID. Other lineages are excluded."""
    return {
        id: _correct_replica_state(state, copies_on_node(node, placement.spec.name))
        for id, state in placement.states.items()
        if id != placement.primary and state.taken_at != EPOCH and not placement.chosen
        if (node := view.get(Node, id))
        if all(
            copy.kind != REPLICA or copy.belongs_to(placement.lineage)
            for copy in copies_on_node(node, placement.spec.name)
        )
    }


def _correct_replica_state(state: VolumeState, copies: Iterable[VolumeCopy]) -> VolumeState:
    """Prefer the snapshot in the node's description. A node with a restored disk is ready before its state is updated."""
    for copy in copies:
        if copy.taken_at != EPOCH:
            return replace(state, epoch=copy.epoch, taken_at=copy.taken_at, logical_time=copy.logical_time)
    return state


# -- volumes without a primary


def find_candidate_copies(view: StoreView, name: str, placement: VolumePlacement | None) -> list[ReportedCopy]:
    """Return the copies that may be the current data of a volume that has no primary.

    Copies are ruled out if they are empty while another is not, or if a later epoch of their lineage exists.
    """
    copies = find_reported_copies(view, name)
    if placement is not None:
        copies = [
            r for r in copies if r.copy.kind == VOLUME and (r.copy.restored or not 0 < r.copy.epoch < placement.epoch)
        ]
    copies = [r for r in copies if not r.copy.empty] or copies
    return [r for r in copies if not any(_supersedes(other.copy, r.copy) for other in copies)]


def _supersedes(newer: VolumeCopy, older: VolumeCopy) -> bool:
    is_comparable = older.epoch > 0 and older.belongs_to(newer.lineage) and not (newer.restored or older.restored)
    return is_comparable and (newer.epoch, newer.kind == VOLUME) > (older.epoch, older.kind == VOLUME)


def describe_candidate_conflict(name: str, candidates: Sequence[ReportedCopy]) -> str:
    """Explain why the result of `find_candidate_copies` does not identify the volume's data, or return ""."""
    nodes = [reported.node for reported in candidates]
    if candidates and all(reported.copy.kind == REPLICA for reported in candidates):
        return _with_remedy(name, f"volume {name} exists only as a replica, on {_list_nodes(nodes)}")
    if len(candidates) > 1 and not all(reported.copy.empty for reported in candidates):
        return _with_remedy(name, f"volume {name} has unrelated data on {_list_nodes(nodes)}")
    return ""


def next_primary_epoch(view: StoreView, name: str, node_id: str, minimum: int) -> int:
    """Return an epoch for a new primary, at least `minimum`, that makes all copies stale except for that node's volume."""
    copies = find_reported_copies(view, name)
    return max([minimum, *(copy.epoch + (node.id != node_id or copy.kind != VOLUME) for node, copy in copies)])


# -- volumes with a primary


def awaits_restore(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the volume's only copy was on a removed node, and a user must decide how it continues."""
    if view.get(Node, placement.primary) is not None or not needs_restore_if_lost(view, placement):
        return False
    is_restored = any(copy.restored for _, copy in find_reported_copies(view, placement.spec.name))
    return not (is_restored or find_replica_states(view, placement) or _find_newer_copies(view, placement))


def describe_placement_conflict(view: StoreView, placement: VolumePlacement) -> str:
    """Explain why the primary cannot be trusted to have the volume's current data, or return ""."""
    name = placement.spec.name
    if placement.unverified:
        nodes = _list_nodes(find_awaited_nodes(view, placement)) or "its nodes"
        problem = f"volume {name} may have changed since the cluster backup: waiting for {nodes} to connect"
        return _with_remedy(name, problem)
    if awaits_restore(view, placement):
        return f"volume {name} existed only on a removed node: {describe_restore_wait(view, placement)}"
    if placement.chosen or placement.released:
        return ""
    if newer := _find_newer_copies(view, placement):
        nodes = _list_nodes(reported.node for reported in newer)
        return _with_remedy(name, f"volume {name} has newer data than the cluster recorded, on {nodes}")

    primary = view.get(Node, placement.primary)
    local = copies_on_node(primary, name)
    if primary is None or primary.description.volume_copies is None or select_primary_copy(placement, local):
        return ""
    if not placement.lineage:
        return _describe_unrecorded_data(view, placement)
    return _describe_missing_data(view, placement, primary, local)


def _describe_unrecorded_data(view: StoreView, placement: VolumePlacement) -> str:
    """Describe data that nodes reported after a new volume was placed, or return "" if the volume can be created."""
    name = placement.spec.name
    nodes = _list_nodes(node for node, copy in find_reported_copies(view, name) if copy.epoch >= placement.epoch)
    if not nodes:
        return ""
    return _with_remedy(name, f"volume {name} has data that the cluster has no record of, on {nodes}")


def _describe_missing_data(
    view: StoreView, placement: VolumePlacement, primary: Node, local: Sequence[VolumeCopy]
) -> str:
    """Describe a primary whose `local` copies lack the current data, or return "" if a replica can take over."""
    name = placement.spec.name
    if not any(copy.epoch and copy.kind != DELETED for copy in local) and find_replica_states(view, placement):
        return ""  # the volume fails over
    if any(copy.kind == VOLUME for copy in local):
        return _with_remedy(name, f"volume {name} on node {node_name(primary)} is not the volume that was last used")
    others = _list_nodes(reported.node for reported in find_reported_copies(view, name))
    return (
        f"the current data of volume {name} is no longer on node {node_name(primary)}"
        f"{f', and other data of that name is on {others}' if others else ''}: start the node that has it, restore a backup, or run "
        f"`shoal volume choose {name} NODE`, with --empty to start without data"
    )


def find_awaited_nodes(view: StoreView, placement: VolumePlacement) -> list[Node]:
    """Return the nodes that have not connected since the cluster state was restored, and may have become the primary.

    A node that has been marked down is awaited only if it is known to have received the volume's data.
    """
    handed_to = (copy.handed_to for copy in copies_on_node(view.get(Node, placement.primary), placement.spec.name))
    recipients = {*placement.replicas, placement.move_target, *handed_to}
    outdated = (node for node in view.all(Node) if node.description.from_backup)
    return [node for node in outdated if node.status.state == "ready" or node.id in recipients]


def _find_newer_copies(view: StoreView, placement: VolumePlacement) -> list[ReportedCopy]:
    """Return the copies of the lineage, outside the primary's volume, that are from an epoch after the placement's."""
    return [
        ReportedCopy(node, copy)
        for node, copy in find_reported_copies(view, placement.spec.name)
        if copy.epoch > placement.epoch and copy.belongs_to(placement.lineage) and not copy.restored
        if node.id != placement.primary or copy.kind == REPLICA
    ]


def find_orphaned_replica(view: StoreView, placement: VolumePlacement) -> str:
    """Return the node with the newest replica from an unrecorded epoch whose primary no node has, or "".

    This happens when the only manager became the primary, and its disk was then restored. A node that is down may be that primary.
    """
    if placement.unverified or placement.chosen or placement.released or not placement.lineage:
        return ""
    newer = _find_newer_copies(view, placement)
    if not newer or not all(node.status.is_reachable for node in view.all(Node)):
        return ""

    epoch = max(copy.epoch for _, copy in newer)
    if any(copy.kind == VOLUME and copy.epoch >= epoch for _, copy in find_reported_copies(view, placement.spec.name)):
        return ""
    states = {node.id: placement.states.get(node.id, VolumeState()) for node, copy in newer if copy.epoch == epoch}
    reported = [id for id, state in states.items() if state.epoch == epoch]
    return max(reported, key=lambda id: states[id].snapshot_order(), default="")


def promote_orphaned_replica(view: StoreView, placement: VolumePlacement, node_id: str) -> VolumePlacement:
    state = placement.states[node_id]
    cause = "its last primary no longer has its data, as after the manager's disk is restored"
    recorded = record_volume_loss(view, placement, cause, state.taken_at)
    return _with_primary(recorded, node_id, state.epoch + 1)


def adopt_reported_data(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Return the placement, updated with what the nodes' reports prove about the volume."""
    if placement.pending_removal:
        # If the removal is canceled, the volume may already be deleted.
        return replace(placement, lineage="", removed_lineage=placement.lineage or placement.removed_lineage)
    if placement.released:
        return placement
    placement = _follow_primary(view, placement)
    if placement.chosen:
        return placement
    placement = _follow_newest_volume(view, placement)
    if placement.unverified and not find_awaited_nodes(view, placement):
        placement = replace(placement, unverified=False)
    return placement if describe_placement_conflict(view, placement) else _supersede_diverged_volume(view, placement)


def _follow_primary(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Record the lineage and epoch of the primary's volume, or that a user has deleted it."""
    primary = view.get(Node, placement.primary)
    if primary is None or primary.description.from_backup:
        return placement
    if primary.description.volume_copies is None:  # not reported, or too many
        state = placement.states.get(primary.id, VolumeState())
        return replace(placement, lineage="", chosen=placement.chosen and state.epoch != placement.epoch)
    local = copies_on_node(primary, placement.spec.name)
    copy = select_primary_copy(placement, local)
    if copy is None:
        is_deleted = any(other.kind == DELETED and other.lineage == placement.lineage for other in local)
        may_restart = (is_deleted or placement.spec.reprovision) and not find_replica_states(view, placement)
        return replace(placement, lineage="") if may_restart else placement
    if awaits_adoption(placement, copy):
        return replace(placement, lineage=copy.lineage, epoch=max(copy.epoch, placement.epoch + 1), chosen=False)
    if not placement.lineage and copy.lineage and copy.epoch == placement.epoch:
        return replace(placement, lineage=copy.lineage, chosen=False)
    return placement


def _follow_newest_volume(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Make a node the primary if its volume is from a later epoch, or if it is the removed primary under a new node ID."""
    copies = [
        r
        for r in find_reported_copies(view, placement.spec.name)
        if r.copy.belongs_to(placement.lineage) and not r.copy.restored
    ]
    if not copies:
        return placement
    node, copy = max(copies, key=lambda r: (r.copy.epoch, r.copy.kind == VOLUME, r.node.id == placement.primary))
    if copy.kind != VOLUME or node.id == placement.primary:
        return placement
    if copy.epoch > placement.epoch:
        if not placement.unverified and any(r.node.id == placement.primary for r in copies):  # tasks may have used it
            cause = f"node {node_name(node)} returned with newer data"
            placement = record_volume_loss(view, placement, cause, uses_other_data=True)
        return replace(_with_primary(placement, node.id, copy.epoch), lineage=copy.lineage)
    if copy.epoch == placement.epoch and view.get(Node, placement.primary) is None:
        losses = [loss for loss in placement.losses if loss.epoch != placement.epoch]
        return replace(_with_primary(placement, node.id, copy.epoch + 1), losses=losses)
    return placement


def _supersede_diverged_volume(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Report a volume that another node used as a primary without the cluster's knowledge, and make that node set it aside."""
    primary_copy = select_primary_copy(
        placement, copies_on_node(view.get(Node, placement.primary), placement.spec.name)
    )
    if primary_copy is None or not placement.lineage or placement.closed:
        return placement
    for node, copy in find_reported_copies(view, placement.spec.name):
        if node.id != placement.primary and copy.kind == VOLUME and copy.epoch >= placement.epoch and not copy.restored:
            cause = f"node {node_name(node)} returned with data that the cluster had no record of"
            losses = record_volume_loss(view, replace(placement, primary=node.id), cause, uses_other_data=True).losses
            states = {node.id: VolumeState(epoch=copy.epoch), **placement.states}
            return replace(placement, epoch=copy.epoch + 1, losses=losses, states=states)
    return placement


def choose_volume_data(view: StoreView, placement: VolumePlacement, node_id: str) -> VolumePlacement:
    """Return the placement in which whatever `node_id` holds, even nothing, is the volume. Other nodes set their data aside."""
    minimum = max([placement.epoch, *(state.epoch for state in placement.states.values())]) + 1
    epoch = next_primary_epoch(view, placement.spec.name, node_id, minimum)
    return replace(_with_primary(placement, node_id, epoch), lineage="", chosen=True, unverified=False)


def _with_primary(placement: VolumePlacement, node_id: str, epoch: int) -> VolumePlacement:
    """Change the primary and cancel any move. The previous primary gets an entry in `states`, so that it is notified."""
    states = {placement.primary: VolumeState(epoch=placement.epoch), **placement.states}
    return replace(
        placement,
        primary=node_id,
        epoch=epoch,
        replicas=[id for id in placement.replicas if id != node_id],
        states={id: state for id, state in states.items() if id != node_id or state.epoch},
        move_target="",
        revert_to="",
        closed=False,
        released=False,
        failover_request=None,
    )


def _list_nodes(nodes: Iterable[Node]) -> str:
    names = sorted({node_name(node) for node in nodes})
    return f"node{'s' if len(names) > 1 else ''} {summarize_names(names)}" if names else ""


def _with_remedy(name: str, problem: str) -> str:
    return f"{problem}. To continue with one node's data, run `shoal volume choose {name} NODE`"
