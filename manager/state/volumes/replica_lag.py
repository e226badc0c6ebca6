"""Interprets what a primary last reported about its replicas (`VolumeState.replica_lags`). A replica without a report is in sync."""

from __future__ import annotations

from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, Node, VolumePlacement, VolumeState
from common.model.volume_placement import ReplicaLag
from manager.state.lookup import node_name
from manager.state.volumes.volume_lineage import has_current_replica
from manager.store.base import StoreView

# Before an unreachable replica is replaced. A node that has just booted connects to the managers before the primary notices it.
REPLACEMENT_DELAY = timedelta(seconds=20)
UNREACHABLE_RETRY_DELAY = timedelta(minutes=30)  # before its node can be chosen again


def find_lag_report(placement: VolumePlacement, node_id: str) -> ReplicaLag:
    """Return the primary's report, or an empty one if the replica has received a snapshot since."""
    report = placement.states.get(placement.primary, VolumeState()).replica_lags.get(node_id, ReplicaLag())
    has_caught_up = EPOCH < report.at < placement.states.get(node_id, VolumeState()).taken_at
    return ReplicaLag() if has_caught_up else report


def reported_lag(placement: VolumePlacement, node_id: str) -> timedelta:
    """Return the period whose writes the node's replica may lack. Unlike the age of its snapshot, it does not grow by itself.

    Nothing was written while the primary's host was off.
    """
    report = find_lag_report(placement, node_id)
    taken_at = placement.states.get(node_id, VolumeState()).taken_at
    uptime = report.at - report.booted_at + timedelta(seconds=report.earlier_seconds)
    return max(min(report.at - taken_at, uptime), timedelta())


def with_earlier_lags(placement: VolumePlacement, state: VolumeState) -> VolumeState:
    """Return the primary's new state, with the lags that it had reported before its reboot and has forgotten since."""
    previous = placement.states.get(placement.primary, VolumeState())
    was_primary = previous.epoch == state.epoch and previous.taken_at == EPOCH

    lags = {}
    for node_id, lag in state.replica_lags.items():
        earlier = previous.replica_lags.get(node_id, ReplicaLag())
        if lag.booted_at == earlier.booted_at:
            seconds = earlier.earlier_seconds
        elif was_primary:
            seconds = reported_lag(placement, node_id).total_seconds()
        else:
            seconds = (lag.at - placement.states.get(node_id, VolumeState()).taken_at).total_seconds()
        lags[node_id] = replace(lag, earlier_seconds=seconds)
    return replace(state, replica_lags=lags)


def is_replica_outdated(placement: VolumePlacement, node_id: str) -> bool:
    return reported_lag(placement, node_id) > placement.spec.max_lag


def explain_outdated_replica(view: StoreView, placement: VolumePlacement, node_id: str) -> tuple[str, str]:
    """Return how much a promotion of the node's replica would lose, and what a user can do."""
    name = placement.spec.name
    node = view.get(Node, node_id)
    replica = node_name(node) if node else node_id
    minutes = round(reported_lag(placement, node_id) / timedelta(minutes=1))
    return (
        f"the replica of volume {name} on node {replica} lacks about {minutes} minutes of writes",
        f"start the primary. To give them up, make sure that it is off, and run `shoal volume choose {name} {replica}`",
    )


def has_healthy_replica(placement: VolumePlacement, node_id: str) -> bool:
    """Return whether the node has a replica from the current epoch that is neither outdated nor failing to sync."""
    if not has_current_replica(placement, node_id):
        return False
    return not find_lag_report(placement, node_id).is_failing and not is_replica_outdated(placement, node_id)


def count_healthy_replicas(placement: VolumePlacement) -> int:
    return sum(has_healthy_replica(placement, id) for id in placement.replicas)


def next_unreachable_replicas(view: StoreView, placement: VolumePlacement) -> dict[str, datetime]:
    """Return the new value of `unreachable_replicas`. Once a replacement has begun, only a completed sync cancels it."""
    unreachable = {
        id: since
        for id, since in placement.unreachable_replicas.items()
        if id not in placement.replicas and id != placement.primary and view.now < since + UNREACHABLE_RETRY_DELAY
    }
    for id in placement.replicas:
        report = find_lag_report(placement, id)
        node = view.get(Node, id)
        is_up = node is not None and node.status.is_reachable  # a node that is down has its own, longer grace period
        is_being_replaced = is_cut_off_from_primary(view, placement, id) and report != ReplicaLag()
        if is_being_replaced or (is_up and report.is_unreachable):
            unreachable[id] = placement.unreachable_replicas.get(id, view.now)
    return unreachable


def is_cut_off_from_primary(view: StoreView, placement: VolumePlacement, node_id: str) -> bool:
    """Return whether any other node is a better place for a replica, because the primary does not reach this one."""
    since = placement.unreachable_replicas.get(node_id)
    return since is not None and view.now >= since + REPLACEMENT_DELAY
