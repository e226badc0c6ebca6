"""Records and describes data loss: a volume that continues from a replica or empty, without its primary's latest data.

A task that fencing killed without a failover counts as a possible loss, because it may have held writes in memory.

A loss is stored in the volume's placement, in the same commit as the change that causes it, and stays there until a user
acknowledges it. Every report (`service ps`, `volume ls`, `doctor`, events, notifications and metrics) reads this record.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.model import EPOCH, Node, VolumeLoss, VolumePlacement, VolumeState
from common.model.volume_placement import MAX_BACKUP_REPLICA_AGE, DivergedReplica
from manager.state.lookup import node_name
from manager.state.volumes.restore_waits import describe_restore_wait, needs_restore_if_lost
from manager.store.base import StoreView

MAX_LOSSES = 20  # per volume; the oldest are dropped
_SET_ASIDE_EPOCH = re.compile(r"\.before-(\d+)(-\d+)?$")
_GROUP_FAILOVER_SPREAD = timedelta(seconds=10)  # between the loss records of volumes that fail over together
_TIME_FORMAT = "%Y-%m-%d %H:%M:%S UTC"


class SetAsideVolume(NamedTuple):
    node_id: str
    name: str


def record_volume_loss(
    view: StoreView,
    placement: VolumePlacement,
    cause: str,
    replica_taken_at: datetime = EPOCH,
    *,
    uses_other_data: bool = False,
) -> VolumePlacement:
    """Return the placement with a record that the data on its current primary is abandoned.

    Call this before changing `primary` or `epoch`. `cause` is a clause such as "node db1 was removed". `replica_taken_at` is the
    snapshot time of the replica that takes over, if any. An epoch is lost only once: a second call keeps the first record, and
    updates only what the volume continues with.
    """
    if (known := next((loss for loss in placement.losses if loss.epoch == placement.epoch), None)) is not None:
        updated = replace(known, replica_taken_at=replica_taken_at, uses_other_data=uses_other_data)
        return replace(placement, losses=[updated if loss is known else loss for loss in placement.losses])
    node = view.get(Node, placement.primary)
    loss = VolumeLoss(
        at=view.now,
        cause=cause,
        node_id=placement.primary,
        node_name=node_name(node) if node else "",
        epoch=placement.epoch,
        replica_taken_at=replica_taken_at,
        backed_up_at=placement.backed_up_at,
        uses_other_data=uses_other_data,
    )
    return replace(placement, losses=[*placement.losses, loss][-MAX_LOSSES:])


def record_primary_removal(view: StoreView, placement: VolumePlacement, cause: str) -> VolumePlacement:
    """Return the placement of a volume whose primary is being removed from the cluster with its data."""
    return replace(record_volume_loss(view, placement, cause), removed_primary=placement.primary)


def record_diverged_replicas(
    view: StoreView, placement: VolumePlacement, previous: Mapping[str, VolumeState]
) -> VolumePlacement:
    """Return the placement with a loss for each diverged replica that the `previous` states did not list."""
    for node_id, state in placement.states.items():
        for name, replica in state.diverged_replicas.items():
            is_known = name in previous.get(node_id, VolumeState()).diverged_replicas
            if not is_known and replica.lineage == placement.lineage and (node := view.get(Node, node_id)):
                placement = _record_diverged_replica(view, placement, node, name, replica)
    return placement


def _record_diverged_replica(
    view: StoreView, placement: VolumePlacement, node: Node, name: str, replica: DivergedReplica
) -> VolumePlacement:
    """Record one loss per incident, which names the newest of the replicas."""
    losses = []
    for known in placement.losses:
        other = placement.states.get(known.node_id, VolumeState()).diverged_replicas.get(known.diverged_replica)
        if other is None or other.forked_at != replica.forked_at or known.node_id == node.id:
            losses.append(known)
        elif (other.number, known.node_id) > (replica.number, node.id):
            return placement

    loss = VolumeLoss(
        at=view.now,
        cause="its primary was older than a replica",
        node_id=node.id,
        node_name=node_name(node),
        replica_taken_at=replica.forked_at,
        diverged_replica=name,
    )
    # A revert selects the last loss, and a failed primary has at least the data of its replicas.
    position = next((index for index, known in enumerate(losses) if known.epoch == replica.epoch), len(losses))
    losses.insert(position, loss)
    return replace(placement, losses=losses[-MAX_LOSSES:])


def record_killed_writer(
    view: StoreView, placement: VolumePlacement, previous: Mapping[str, VolumeState]
) -> VolumePlacement:
    """Return the placement with a loss if its primary reports a kill that the `previous` states did not.

    A kill on a former primary is ignored, because the failover has its own record.
    """
    state = placement.states.get(placement.primary, VolumeState())
    known_kill = previous.get(placement.primary, VolumeState()).writer_killed_at
    if state.writer_killed_at is None or state.writer_killed_at == known_kill:
        return placement
    if state.epoch != placement.epoch or placement.pending_removal:
        return placement

    node = view.get(Node, placement.primary)
    loss = VolumeLoss(
        at=state.writer_killed_at,
        cause="its task was killed while fencing had paused it",
        node_id=placement.primary,
        node_name=node_name(node) if node else "",
        killed_writer=True,
    )
    return replace(placement, losses=[*placement.losses, loss][-MAX_LOSSES:])


def acknowledge_volume_losses(placement: VolumePlacement) -> VolumePlacement:
    """Return the placement without its losses, and without the report of a move that a failover interrupted."""
    return replace(placement, losses=[], abort_reason="") if placement.losses else placement


def mark_losses_restored(placement: VolumePlacement) -> VolumePlacement:
    """Return the placement after a restore. Its losses stay reported, but a second restore would only discard new writes."""
    return replace(placement, losses=[replace(loss, is_restored=True) for loss in placement.losses])


def list_set_aside_volumes(placement: VolumePlacement) -> list[SetAsideVolume]:
    return [SetAsideVolume(id, name) for id, state in placement.states.items() for name in state.preserved_volumes]


def find_abandoned_data(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> SetAsideVolume | None:
    """Return the volume that holds the lost writes, or None if their node has not returned or the volume was removed.

    The node sets its data aside under the first later epoch that it learns of. A node that joined again has only kept its name.
    """
    if loss.killed_writer:
        return None
    if loss.diverged_replica:
        replica = SetAsideVolume(loss.node_id, loss.diverged_replica)
        return replica if replica in list_set_aside_volumes(placement) else None

    candidates = [
        (int(match[1]), aside)
        for aside in list_set_aside_volumes(placement)
        if (match := _SET_ASIDE_EPOCH.search(aside.name)) and int(match[1]) > loss.epoch
        if (node := view.get(Node, aside.node_id)) and (node.id == loss.node_id or node_name(node) == loss.node_name)
    ]
    return min(candidates)[1] if candidates else None


def find_set_aside_with(
    view: StoreView, placement: VolumePlacement, aside: SetAsideVolume, other: VolumePlacement
) -> SetAsideVolume | None:
    """Return the data of the `other` volume that was set aside in the same failover as `aside`, if any.

    The times of the losses decide. Once those are acknowledged, only the order and the names of the set-aside volumes are left.
    """
    if other.id == placement.id:
        return aside

    lost_at = _find_loss_times(view, placement).get(aside)
    other_times = _find_loss_times(view, other)
    candidates = _list_set_aside_on(other, aside.node_id)
    if lost_at is not None:
        for candidate in candidates:
            if candidate in other_times and abs(other_times[candidate] - lost_at) <= _GROUP_FAILOVER_SPREAD:
                return candidate

    own = _list_set_aside_on(placement, aside.node_id)
    if len(own) == len(candidates):
        match: SetAsideVolume | None = candidates[own.index(aside)]
    else:
        match = next((each for each in candidates if _set_aside_epoch(each) == _set_aside_epoch(aside)), None)
    is_other_failover = lost_at is not None and match in other_times
    return None if is_other_failover else match


def _find_loss_times(view: StoreView, placement: VolumePlacement) -> dict[SetAsideVolume, datetime]:
    return {aside: loss.at for loss in placement.losses if (aside := find_abandoned_data(view, placement, loss))}


def _list_set_aside_on(placement: VolumePlacement, node_id: str) -> list[SetAsideVolume]:
    """Return the node's set-aside volumes, oldest first."""
    return sorted((each for each in list_set_aside_volumes(placement) if each.node_id == node_id), key=_set_aside_epoch)


def _set_aside_epoch(aside: SetAsideVolume) -> int:
    match = _SET_ASIDE_EPOCH.search(aside.name)
    return int(match[1]) if match else 0


def describe_volume_loss(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> str:
    """Describe which data the volume continued with, why, and where the missing data is."""
    name, location = placement.spec.name, _describe_abandoned_data(view, placement, loss)
    if loss.killed_writer:
        when = f"on {loss.node_name} at {loss.at:{_TIME_FORMAT}}"
        return f"volume {name} may have lost writes that were only in memory, because {loss.cause}, {when}"
    if loss.diverged_replica:
        since = "" if loss.replica_taken_at == EPOCH else f" after {loss.replica_taken_at:{_TIME_FORMAT}}"
        return f"volume {name} lost writes{since}, because {loss.cause}; they are {location}"
    if loss.replica_taken_at != EPOCH:
        taken = f"{loss.replica_taken_at:{_TIME_FORMAT}}"
        source = "backup" if loss.from_backup else "replica"
        return f"volume {name} resumed from a {source}, as it was at {taken}, because {loss.cause}; later writes are {location}"
    if _awaits_failover(view, placement, loss):
        return f"volume {name} is waiting to fail over to a replica, because {loss.cause}; writes since the last sync are {location}"
    return f"volume {name} lost its data at {loss.at:{_TIME_FORMAT}}, because {loss.cause}; that data is {location}"


def _awaits_failover(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> bool:
    states = (placement.states.get(id) for id in placement.replicas if view.get(Node, id))
    return loss.epoch == placement.epoch and any(state and state.taken_at != EPOCH for state in states)


def _describe_abandoned_data(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> str:
    if aside := find_abandoned_data(view, placement, loss):
        return f"on {loss.node_name or aside.node_id} in volume {aside.name}"
    if (node := view.get(Node, loss.node_id)) is None:
        return f"only on the disk of {loss.node_name or 'the former primary'}, which is no longer in the cluster"
    if node.status.state != "ready":
        return f"on {loss.node_name}, which is down"
    state = placement.states.get(loss.node_id)
    is_being_set_aside = state is not None and 0 < state.epoch == loss.epoch and state.taken_at == EPOCH
    return f"on {loss.node_name}" if is_being_set_aside else f"no longer on {loss.node_name}"


def suggest_loss_remedy(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> str:
    name = placement.spec.name
    accept = f"accept the loss with `shoal volume ack {name}`"
    if loss.killed_writer:
        return f"check the application's latest data, then {accept}"
    if _awaits_failover(view, placement, loss):
        return "no restore is needed: `shoal volume ls --cluster` shows the state of the failover"
    if view.get(Node, placement.primary) is None and needs_restore_if_lost(view, placement):
        return describe_restore_wait(view, placement)
    salvage = f"read the lost writes with `shoal volume salvage {name}`"
    if find_abandoned_data(view, placement, loss):
        return f"{salvage}, switch back to that data with `shoal volume revert {name}`, or {accept}"
    if (node := view.get(Node, loss.node_id)) and node.status.state != "ready":
        return f"start {loss.node_name} and {salvage} or switch back with `shoal volume revert {name}`, or {accept}"
    if restore := _suggest_backup(name, loss):
        return f"{restore}, or {accept}"
    return accept


def _suggest_backup(name: str, loss: VolumeLoss) -> str:
    """Return how to restore a backup, or "" unless the volume started empty or a backup is known to be newer than its data."""
    if loss.from_backup or loss.is_restored or loss.uses_other_data or loss.diverged_replica:
        return ""

    # Backups from after the loss lack the lost data too.
    command = f"shoal volume restore {name} --in-place --at {loss.at:%Y-%m-%dT%H:%M:%SZ}"
    if loss.replica_taken_at == EPOCH:
        return f"restore a backup with `{command}`"
    if loss.backed_up_at <= loss.replica_taken_at + MAX_BACKUP_REPLICA_AGE:
        return ""
    return f"the backup of {loss.backed_up_at:{_TIME_FORMAT}} is newer: replace the current data with `{command}`"
