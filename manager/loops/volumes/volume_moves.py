"""Implements the planned move of a volume to a new primary, as pure transitions on its placement.

1. The volume is replicated to the target node (`move_target`).

2. Cutover: all tasks that use the volume stop (`closed`). The primary must have reported that the final sync can start, and the
   replica must be recent, unless no sync completes while the tasks run.

3. The primary sends the remaining data, and the target is promoted.

Every step is recorded in the store, so an interrupted move either resumes or is aborted. An automatic move whose target
fails continues with another node.

A revert (`revert_to`) is a move that sends no data: the target reinstates a set-aside volume, and the primary sets its data aside.

Volumes mounted by the same task are colocated (manager/state/volumes/colocation.py) and take each step in the same commit. If they end
up on different nodes, for example after a failover, they are moved back together.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from common.model import Node, Service, Task, VolumePlacement, VolumeState
from common.model.volume_placement import MOVE_BLOCKED, MOVE_NEEDS_STOP, MOVE_READY, MOVE_SENDING
from manager.scheduling.scheduler.evacuation import is_evacuating_volumes, select_evacuation_target
from manager.scheduling.scheduler.replicas import (
    MOVE_RETRY_DELAY,
    can_be_primary,
    can_host_volumes,
    recently_failed_targets,
    select_next_primary,
)
from manager.state.images.standby import find_move_image_error, is_move_target_pulling
from manager.state.lookup import node_name
from manager.state.services.disruption import find_unhealthy_sibling_task
from manager.state.tasks.held_containers import is_container_held
from manager.state.tasks.slots import is_evacuating, should_task_run
from manager.state.volumes.volume_lineage import has_current_replica
from manager.state.volumes.volume_losses import SetAsideVolume, find_abandoned_data
from manager.state.volumes.volume_restores import active_restores
from manager.state.volumes.volumes import (
    find_stable_version_volumes,
    is_node_ready,
    is_primary_available,
    services_pinned_to_volume,
    task_mounts_volume,
)
from manager.store.base import StoreView

MAX_REPLICA_AGE = timedelta(minutes=3)  # a replica this recent catches up quickly
CATCH_UP_TIMEOUT = timedelta(minutes=10)  # then cut over even if the replica is or appears stale
CUTOVER_TIMEOUT = timedelta(minutes=5)  # for a final sync that keeps failing, or cannot start
FINAL_SYNC_TIMEOUT = timedelta(hours=6)  # for one that is running; the primary detects a stalled transfer itself
DISRUPTION_POLL_INTERVAL = timedelta(seconds=5)  # while waiting for the service's other tasks, or for a restore
IMAGE_PULL_TIMEOUT = timedelta(minutes=5)  # for which a cutover waits for the target's images, except in a drain
TARGET_POLL_INTERVAL = timedelta(seconds=10)  # while a volume must move but no node can take it


def choose_volume_move_target(view: StoreView, group: Sequence[VolumePlacement]) -> str:
    """Return the ID of the node to which a group of colocated volumes should move, or "" if they stay."""
    if any(is_reinstating(p) for p in group):
        return ""
    failed = {id for p in group for id in recently_failed_targets(view, p)}
    target_id = next((p.move_target for p in group if p.move_target), "")
    if target_id and (can_host_volumes(view.get(Node, target_id)) or any(p.revert_to for p in group)):
        return "" if target_id in failed else target_id
    if any(_is_primary_shutting_down(view, p) for p in group):
        return select_evacuation_target(view, group)
    return _select_required_target(view, group, failed) or target_id


def _select_required_target(view: StoreView, group: Sequence[VolumePlacement], failed: set[str]) -> str:
    """Return a target if the volumes are on different nodes or have to leave theirs."""
    movable = [p for p in group if is_node_ready(view, p.primary)]
    is_split = len({p.primary for p in movable if is_primary_available(view, p)}) > 1
    must_move = is_split or any(must_evacuate_volume(view, p) for p in movable)
    return select_next_primary(view, movable, failed) if must_move else ""


def find_volume_move_blockers(
    view: StoreView, group: Sequence[VolumePlacement], target_id: str
) -> list[VolumePlacement]:
    """Return the volumes that block a move to `target_id`, at most one for each reason.

    The result is the same for all colocated volumes, so `advance_volume_move` does not have to scan the group for each of them.
    """
    movers = [
        p
        for p in group
        if p.move_target in ("", target_id)
        and (p.move_target or p.primary != target_id)
        and is_primary_available(view, p)
    ]
    reasons = (
        (p for p in movers if p.closed and not _is_handed_over(p)),
        (p for p in movers if _has_timed_out(view, p) or target_id in recently_failed_targets(view, p)),
        (p for p in movers if not _can_cut_over(view, p)),
    )
    return [p for blocked in reasons for p in islice(blocked, 1)]


def advance_volume_move(
    view: StoreView, placement: VolumePlacement, blockers: Sequence[VolumePlacement], target_id: str
) -> VolumePlacement:
    """Return the placement after the next step of its move, if one is due. `target_id` is the result of `choose_volume_move_target`."""
    if is_reinstating(placement):
        return _finish_revert(placement)
    if _has_missed_shutdown(view, placement, blockers):
        return _start_move(view, placement, placement.primary)
    if _should_start_move(view, placement, target_id):
        started = _start_move(view, placement, target_id)
        return replace(started, moves_for_shutdown=is_evacuating(view.get(Node, placement.primary)))
    if not placement.move_target:
        return placement

    target = view.get(Node, placement.move_target)
    if target is None or target.spec.availability != "active":
        return abort_volume_move(view, placement, "the node no longer accepts tasks")
    if placement.revert_to and placement.revert_to not in _set_aside_on_target(placement):
        return _fail_move(view, placement, f"volume {placement.revert_to} no longer exists")

    group = [placement, *blockers]
    if placement.closed and _is_group_handed_over(group):
        return _complete_move(view, placement)
    if not can_host_volumes(target):
        return _reopen_until_target_returns(view, placement)
    if reason := _find_move_failure(view, placement, blockers):
        return _fail_move(view, placement, reason)
    return _close_if_ready(view, placement, group)


def _is_primary_shutting_down(view: StoreView, placement: VolumePlacement) -> bool:
    node = view.get(Node, placement.primary)
    return node is not None and node.status.is_shutting_down


def _has_missed_shutdown(view: StoreView, placement: VolumePlacement, blockers: Sequence[VolumePlacement]) -> bool:
    """Return whether a move can no longer complete before the shutdown. After the reboot, it would only cause another pause."""
    if not placement.move_target or not placement.moves_for_shutdown:
        return False
    if not can_host_volumes(view.get(Node, placement.move_target)):
        return True
    is_complete = placement.closed and _is_group_handed_over([placement, *blockers])
    return not is_complete and not is_evacuating_volumes(view, placement.primary)


def _finish_revert(placement: VolumePlacement) -> VolumePlacement:
    is_done = _primary_state(placement).epoch == placement.epoch
    return replace(placement, revert_to="") if is_done else placement


def _should_start_move(view: StoreView, placement: VolumePlacement, target_id: str) -> bool:
    """Return whether to start a move to `target_id`, or to redirect one whose target is unavailable."""
    if target_id in ("", placement.move_target):
        return False
    if placement.move_target:
        return not can_host_volumes(view.get(Node, placement.move_target))
    return (
        target_id != placement.primary
        and can_host_volumes(view.get(Node, target_id))
        and is_node_ready(view, placement.primary)
        and (is_primary_available(view, placement) or must_evacuate_volume(view, placement))
    )


def _is_group_handed_over(group: Sequence[VolumePlacement]) -> bool:
    return all(_is_handed_over(member) for member in group if member.closed)


def _reopen_until_target_returns(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    return replace(placement, closed=False, since=view.now) if placement.closed else placement


def _find_move_failure(view: StoreView, placement: VolumePlacement, blockers: Sequence[VolumePlacement]) -> str:
    """Return why the move must be aborted, or "" if it continues."""
    if _has_timed_out(view, placement):
        return _replication_error(placement) or "the final sync timed out"
    for blocker in blockers:
        if _has_timed_out(view, blocker) or placement.move_target in recently_failed_targets(view, blocker):
            return f"colocated volume {blocker.spec.name} could not be moved"
    return ""


def _has_timed_out(view: StoreView, placement: VolumePlacement) -> bool:
    deadline = _move_deadline(view, placement)
    return deadline is not None and view.now >= deadline


def _move_deadline(view: StoreView, placement: VolumePlacement) -> datetime | None:
    """Return when the current step times out. The first copy has no limit, because an abort would discard it."""
    phase = _reported_phase(placement)
    if placement.closed:
        is_sending = phase == MOVE_SENDING and is_primary_available(view, placement)
        awaits_colocated = _is_handed_over(placement)  # those time out themselves
        return placement.since + (FINAL_SYNC_TIMEOUT if is_sending or awaits_colocated else CUTOVER_TIMEOUT)
    if phase == MOVE_BLOCKED and _target_has_data(placement):
        return placement.since + CUTOVER_TIMEOUT
    return None


def _close_if_ready(view: StoreView, placement: VolumePlacement, group: Sequence[VolumePlacement]) -> VolumePlacement:
    if placement.closed or not all(_can_cut_over(view, member) for member in group):
        return placement
    return replace(placement, closed=True, close_count=placement.close_count + 1, since=view.now)


def request_volume_move(
    view: StoreView, placement: VolumePlacement, node_id: str, revert_to: str = ""
) -> VolumePlacement:
    """Start a user-requested move or revert, replacing any in progress. Requesting a move to the current primary cancels it."""
    return _start_move(view, replace(placement, failed_targets=[]), node_id, revert_to)


def _start_move(view: StoreView, placement: VolumePlacement, node_id: str, revert_to: str = "") -> VolumePlacement:
    return replace(
        placement,
        move_target=node_id if node_id != placement.primary or revert_to else "",
        moves_for_shutdown=False,
        revert_to=revert_to,
        failed_targets=recently_failed_targets(view, placement),
        closed=False,
        since=view.now,
        abort_reason="",
    )


def _complete_move(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Promote the target. A revert resolves the loss whose data it reinstates."""
    reinstated = SetAsideVolume(placement.move_target, placement.revert_to)
    losses = [loss for loss in placement.losses if find_abandoned_data(view, placement, loss) != reinstated]
    if placement.revert_to:  # the set-aside data may be of another lineage
        placement = replace(placement, lineage="", chosen=True)
    if placement.moves_for_shutdown:  # the node returns soon, so no other node needs a full copy
        placement = replace(placement, replicas=[*placement.replicas, placement.primary], moves_for_shutdown=False)
    return replace(promote_replica(placement, placement.move_target), revert_to=placement.revert_to, losses=losses)


def is_reinstating(placement: VolumePlacement) -> bool:
    """Return whether a revert has promoted its target, which has not switched to the set-aside volume yet."""
    return bool(placement.revert_to) and not placement.move_target


def _set_aside_on_target(placement: VolumePlacement) -> Sequence[str]:
    return placement.states.get(placement.move_target, VolumeState()).preserved_volumes


def promote_replica(placement: VolumePlacement, node_id: str) -> VolumePlacement:
    """Return the placement with `node_id` as its primary, in a new epoch."""
    replicas = [id for id in placement.replicas if id != node_id]
    return replace(
        placement,
        primary=node_id,
        epoch=placement.epoch + 1,
        replicas=replicas,
        move_target="",
        closed=False,
        abort_reason="",
        failed_targets=[],
        revert_to="",
    )


def _fail_move(view: StoreView, placement: VolumePlacement, reason: str) -> VolumePlacement:
    """Abort the move, and keep automatic moves away from its target for MOVE_RETRY_DELAY."""
    failed = sorted({*placement.failed_targets, placement.move_target})
    return replace(abort_volume_move(view, placement, reason), failed_targets=failed)


def abort_volume_move(view: StoreView, placement: VolumePlacement, reason: str) -> VolumePlacement:
    node = view.get(Node, placement.move_target)
    note = f"the move to {f'node {node_name(node)}' if node else 'a removed node'} was aborted: {reason}"
    return replace(placement, move_target="", revert_to="", closed=False, since=view.now, abort_reason=note)


def next_volume_move_check(view: StoreView, placement: VolumePlacement) -> datetime | None:
    """Return when the move must be reconciled again even if nothing changes."""
    if (
        placement.move_target
        and not placement.closed
        and (_target_has_data(placement) or _reported_phase(placement) == MOVE_NEEDS_STOP)
        and _is_cutover_postponed(view, placement)
    ):
        return view.now + DISRUPTION_POLL_INTERVAL
    if not can_host_volumes(view.get(Node, placement.move_target)) and must_evacuate_volume(view, placement):
        return view.now + TARGET_POLL_INTERVAL
    if placement.move_target:
        return _move_deadline(view, placement) or placement.since + CATCH_UP_TIMEOUT
    return placement.since + MOVE_RETRY_DELAY if placement.failed_targets else None


def must_evacuate_volume(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the volume must move because its services cannot run on the primary. False if the primary is down."""
    node = view.get(Node, placement.primary)
    if node is None or not is_node_ready(view, placement.primary):
        return False
    if not any(services_pinned_to_volume(view, placement.spec.name)):
        return node.spec.availability == "drain" and bool(find_stable_version_volumes(view, placement))

    is_idle = node.spec.availability == "pause" and not any(
        (should_task_run(task) or is_container_held(view, task)) and task_mounts_volume(view, task, placement.spec.name)
        for task in view.find(Task, "node", node.id)
    )
    return is_idle or node.spec.availability == "drain" or not can_be_primary(view, placement, node)


def _target_has_data(placement: VolumePlacement) -> bool:
    return bool(placement.revert_to) or has_current_replica(placement, placement.move_target)


def _can_cut_over(view: StoreView, placement: VolumePlacement) -> bool:
    return placement.closed or (_can_start_final_sync(view, placement) and not _is_cutover_postponed(view, placement))


def _is_cutover_postponed(view: StoreView, placement: VolumePlacement) -> bool:
    primary = view.get(Node, placement.primary)
    is_drain = primary is not None and primary.spec.availability == "drain"
    if (is_drain or view.now < placement.since + IMAGE_PULL_TIMEOUT) and is_move_target_pulling(view, placement):
        return True
    if find_move_image_error(view, placement):
        return True
    is_being_restored = any(restore.volume == placement.spec.name for restore in active_restores(view))
    return is_being_restored or is_disruption_blocked(view, placement)


def _can_start_final_sync(view: StoreView, placement: VolumePlacement) -> bool:
    phase = _reported_phase(placement)
    if placement.revert_to or phase == MOVE_NEEDS_STOP:
        return True
    if phase != MOVE_READY and _expects_move_report(view, placement):
        return False
    return _target_has_data(placement) and _is_cutover_due(view, placement)


def _expects_move_report(view: StoreView, placement: VolumePlacement) -> bool:
    node = view.get(Node, placement.primary)
    return node is not None and _primary_state(placement).epoch > 0


def _reported_phase(placement: VolumePlacement) -> str:
    report = _primary_state(placement).move
    return report.phase if report and report.applies_to(placement) else ""


def _primary_state(placement: VolumePlacement) -> VolumeState:
    return placement.states.get(placement.primary, VolumeState())


def _is_handed_over(placement: VolumePlacement) -> bool:
    state = placement.states.get(placement.primary)
    return state is not None and state.handoff_count == placement.close_count and _target_has_data(placement)


def is_disruption_blocked(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the volume's tasks must keep running because other tasks of their one-by-one service are not up."""
    tasks = [
        task
        for task in view.find(Task, "node", placement.primary)
        if should_task_run(task) and task_mounts_volume(view, task, placement.spec.name)
    ]
    services = ((view.get(Service, task.service_id), task.slot) for task in tasks)
    return any(
        service is not None and find_unhealthy_sibling_task(view, service, slot) is not None
        for service, slot in services
    )


def _is_cutover_due(view: StoreView, placement: VolumePlacement) -> bool:
    return (
        abs(view.now - placement.states[placement.move_target].taken_at) < MAX_REPLICA_AGE
        or view.now >= placement.since + CATCH_UP_TIMEOUT
    )


def _replication_error(placement: VolumePlacement) -> str:
    states = (placement.states.get(id) for id in (placement.move_target, placement.primary))
    return next((state.error for state in states if state and state.error), "")
