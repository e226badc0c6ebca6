"""Implements the planned move of a volume to a new primary, as pure transitions on its placement.

1. The volume is replicated to the target node (`moving`).
2. Cutover: once that replica is recent, all tasks that use the volume stop (`closed`).
3. The primary sends the remaining data, and the target is promoted.

Every step is recorded in the store, so an interrupted move either resumes or is aborted.

Volumes that tasks mount together are colocated (manager/state/volumes.py) and take each step in the same commit. If they end up on
different nodes, for example after a failover, they are moved back together.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from common.model import Node, Service, Task, VolumeHome
from common.model.feature_gates import VOLUME_PLACEMENTS
from manager.scheduling.scheduler.replicas import (
    can_host_volumes,
    has_current_replica,
    satisfies_constraints,
    select_next_primary,
)
from manager.state.disruption import find_unhealthy_peer
from manager.state.lookup import node_name
from manager.state.slots import should_run
from manager.state.volumes import is_primary_available, pinned_volume_users, task_mounts_volume
from manager.store.base import View

MAX_REPLICA_AGE = timedelta(minutes=3)  # a replica this recent catches up quickly
CATCH_UP_TIMEOUT = timedelta(minutes=10)  # then cut over even if the replica is stale, or seems so from clock skew
CUTOVER_TIMEOUT = timedelta(minutes=5)  # for the remaining data to arrive
DISRUPTION_POLL_INTERVAL = timedelta(seconds=5)  # while waiting for the service's other tasks to be up
MOVE_RETRY_DELAY = timedelta(minutes=30)  # before an aborted automatic move is retried


def choose_move_target(view: View, party: Sequence[VolumeHome]) -> str:
    """Return the ID of the node to which a group of colocated volumes should move, or "" if they stay."""
    if any(_is_backing_off(view, home) for home in party):
        return ""
    if to := next((home.moving for home in party if home.moving), ""):
        return to
    present = [home for home in party if _is_primary_available(view, home)]
    is_apart = len({home.node_id for home in present if is_primary_available(view, home)}) > 1
    return select_next_primary(view, present) if is_apart or any(must_evacuate(view, home) for home in present) else ""


def find_blockers(view: View, party: Sequence[VolumeHome], target_id: str) -> list[VolumeHome]:
    """Return volumes that keep a move to this node from advancing, at most one for each reason.

    The result is the same for all colocated volumes, so `advance_move` does not have to scan the group for each of them.
    """
    along = [
        one
        for one in party
        if one.moving in ("", target_id) and one.node_id != target_id and is_primary_available(view, one)
    ]
    reasons = (
        (one for one in along if one.closed and not _is_handed_over(one)),
        (one for one in along if _is_backing_off(view, one)),
        (one for one in along if not _can_cut_over(view, one)),
    )
    return [one for blocked in reasons for one in islice(blocked, 1)]


def advance_move(view: View, home: VolumeHome, blockers: Sequence[VolumeHome], to: str) -> VolumeHome:
    """Return the placement after the next step of its move, if one is due. `to` is the result of `choose_move_target`."""
    if not home.moving:
        goes = (
            to not in ("", home.node_id)
            and _is_primary_available(view, home)
            and (is_primary_available(view, home) or must_evacuate(view, home))
        )
        return replace(home, moving=to, since=view.now, note="") if goes else home
    along = [home, *blockers]
    target = view.get(Node, home.moving)
    if target is None or target.spec.availability != "active":
        return abort_move(view, home, "the node takes no tasks any more")
    if home.closed and all(_is_handed_over(one) for one in along if one.closed):
        return promote_replica(home, home.moving)
    if not can_host_volumes(target):  # it may come back
        return replace(home, closed=False, since=view.now) if home.closed else home
    if home.closed and view.now >= home.since + CUTOVER_TIMEOUT:
        return abort_move(view, home, _replication_error(home) or "the rest of the data did not arrive in time")
    if stays := next((one for one in along if _is_backing_off(view, one)), None):
        return abort_move(view, home, f"volume {stays.spec.name}, which has to go along, stays")
    if not home.closed and all(_can_cut_over(view, one) for one in along):
        return replace(home, closed=True, closing=home.closing + 1, since=view.now)
    return home


def request_move(view: View, home: VolumeHome, node_id: str) -> VolumeHome:
    """Start a user-requested move, replacing any move in progress. Requesting the current primary cancels the move."""
    return replace(home, moving=node_id if node_id != home.node_id else "", closed=False, since=view.now, note="")


def promote_replica(home: VolumeHome, node_id: str) -> VolumeHome:
    """Return the placement with `node_id` as its primary, in a new epoch."""
    copies = [id for id in home.copies if id != node_id]
    return replace(home, node_id=node_id, number=home.number + 1, copies=copies, moving="", closed=False, note="")


def abort_move(view: View, home: VolumeHome, why: str) -> VolumeHome:
    node = view.get(Node, home.moving)
    note = f"the move to {f'node {node_name(node)}' if node else 'a node that was removed'} was given up: {why}"
    return replace(home, moving="", closed=False, since=view.now, note=note)


def next_move_check(view: View, home: VolumeHome) -> datetime | None:
    """Return when the move must be reconciled again even if nothing changes."""
    if home.moving and not home.closed and has_current_replica(home, home.moving) and is_disruption_blocked(view, home):
        return view.now + DISRUPTION_POLL_INTERVAL
    if home.moving:
        return home.since + (CUTOVER_TIMEOUT if home.closed else CATCH_UP_TIMEOUT)
    return home.since + MOVE_RETRY_DELAY if home.note else None


def must_evacuate(view: View, home: VolumeHome) -> bool:
    """Return whether the volume's services cannot run on its primary, and that node is able to hand the volume over."""
    node = view.get(Node, home.node_id)
    if (
        node is None
        or not _is_primary_available(view, home)
        or next(pinned_volume_users(view, home.spec.name), None) is None
    ):
        return False
    is_idle = node.spec.availability == "pause" and not any(
        should_run(task) and task_mounts_volume(view, task, home.spec.name) for task in view.find(Task, "node", node.id)
    )
    return is_idle or node.spec.availability == "drain" or not satisfies_constraints(view, home, node)


def _is_primary_available(view: View, home: VolumeHome) -> bool:
    """Return whether the primary is ready and its release supports moving volumes."""
    node = view.get(Node, home.node_id)
    return node is not None and node.status.state == "ready" and VOLUME_PLACEMENTS in node.description.task_fields


def _is_backing_off(view: View, home: VolumeHome) -> bool:
    """Return whether a move of this volume was aborted recently."""
    return bool(home.note) and not home.moving and view.now < home.since + MOVE_RETRY_DELAY


def _can_cut_over(view: View, home: VolumeHome) -> bool:
    return home.closed or (
        has_current_replica(home, home.moving) and _is_cutover_due(view, home) and not is_disruption_blocked(view, home)
    )


def _is_handed_over(home: VolumeHome) -> bool:
    state = home.states.get(home.node_id)
    return state is not None and state.handed == home.closing and has_current_replica(home, home.moving)


def is_disruption_blocked(view: View, home: VolumeHome) -> bool:
    """Return whether the volume's tasks must keep running because other tasks of their one-by-one service are not up."""
    tasks = [
        task
        for task in view.find(Task, "node", home.node_id)
        if should_run(task) and task_mounts_volume(view, task, home.spec.name)
    ]
    services = ((view.get(Service, task.service_id), task.slot) for task in tasks)
    return any(
        service is not None and find_unhealthy_peer(view, service, slot) is not None for service, slot in services
    )


def _is_cutover_due(view: View, home: VolumeHome) -> bool:
    return abs(view.now - home.states[home.moving].taken) < MAX_REPLICA_AGE or view.now >= home.since + CATCH_UP_TIMEOUT


def _replication_error(home: VolumeHome) -> str:
    states = (home.states.get(id) for id in (home.moving, home.node_id))
    return next((state.trouble for state in states if state and state.trouble), "")
