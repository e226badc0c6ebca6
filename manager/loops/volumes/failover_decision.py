"""Decides the failover of a group of colocated volumes. This module has no clock and no I/O, and changes nothing.

A failover loses writes, so it must let a task start elsewhere, and it must never overlap the old primary's lease. The volumes whose
primary is unreachable therefore fail over together, or not at all:

1. None of them has manual failover, and nothing ties their tasks to the primary (manager/scheduling/scheduler/failover_ties.py).
2. The primary has been silent for the longest of their timeouts. A shorter one counts only once the primary has accepted it.
3. Each has a ready node with its newest replica, unless that node has timed out too. A volume that may start empty needs none.
4. These nodes have been connected for MIN_CONTACT_AGE. If the leader was the one cut off, the primary reconnects in that time.
5. None of them has promised the primary not to take over. It would delay its promotion, and the primary may still be writing.
   A restored disk forgets that promise, so the only manager's node also outwaits any that the primary may not have given up.
6. A primary that is cut off stays ready, and keeps its volumes until a user chooses another node for one of them (`FailoverRequest`).
   The chosen node replaces rules 1, 3 and 7 for that volume, but no other rule. The other volumes follow if the rules allow that.
7. While the primary could return with writes that a replica lacks, waiting may lose less. The timeout is then OUTAGE_TIMEOUT_FACTOR
   times as long (`_explain_longer_wait`). If the lag that the primary last reported exceeds `max_lag`, only a user promotes the replica.

A primary that is connected but has lost a volume is replaced immediately. manager/loops/volumes/volume_failover.py applies the decision.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from common.model import SECOND, Node, VolumePlacement, VolumeState
from common.model.volume_placement import FAILOVER_NEVER, OUTAGE_TIMEOUT_FACTOR, FailoverWait
from manager.loops.volumes.volume_moves import is_reinstating
from manager.scheduling.scheduler.failover_ties import describe_failover_tie
from manager.scheduling.scheduler.replicas import failover_candidates, rank_failover_nodes
from manager.scheduling.scheduler.volume_topology import find_sole_manager
from manager.state.volumes.final_syncs import has_final_sync, has_missed_final_sync
from manager.state.volumes.replica_lag import explain_outdated_replica, find_lag_report, is_replica_outdated
from manager.state.volumes.volume_lineage import awaits_restore, describe_placement_conflict, find_orphaned_replica
from manager.state.volumes.volumes import (
    describe_manual_failover,
    find_chosen_node,
    has_replica,
    is_node_reachable,
    is_primary_ready,
    may_start_empty,
)
from manager.store.base import StoreView

MIN_CONTACT_AGE = 15.0  # seconds; a node that has lost its manager reconnects within 4
BLOCKED_POLL_INTERVAL = 10.0  # seconds; not every change that unblocks a failover concerns its volumes
_STATE_WITH_DATA = VolumeState(epoch=1)


class LeaderAges(NamedTuple):
    """Holds the leader's measurements in seconds (manager/dispatcher/liveness.py). They never use the wall clock, which can be set.

    - `heartbeat_age`: a lower bound on the time since it last received a node's heartbeat.
    - `contact_age`: for how long it has continuously received a node's heartbeats.
    - `leader_age`: the time since its election.
    - `has_reconnected`: whether a node has begun a session with this manager since the manager started.
    """

    heartbeat_age: Callable[[str], float]
    contact_age: Callable[[str], float]
    leader_age: Callable[[], float]
    has_reconnected: Callable[[str], bool]


class FailoverDecision(NamedTuple):
    """Holds what happens to a group's volumes now.

    - `successors`: the ID of the node to promote, by volume name.
    - `released`: the names of the volumes that may start empty on another node.
    - `wait`: why the volumes whose primary is unreachable stay there.
    - `recheck_after`: the seconds until the decision may change without any event, or 0.
    """

    successors: Mapping[str, str] = {}
    released: frozenset[str] = frozenset()
    wait: FailoverWait | None = None
    recheck_after: float = 0.0


class _Choice(NamedTuple):
    """Holds the node whose replica would be promoted, if any, and the seconds until the timeouts allow it."""

    node_id: str = ""
    remaining: float = 0.0
    timeout: float = 0.0  # the whole wait for a replica, which can exceed `failover_after`
    extension_reason: str = ""


def decide_failover(
    view: StoreView, group: Sequence[VolumePlacement], ages: LeaderAges, promoted: Mapping[str, str]
) -> FailoverDecision:
    """Decide for a group of colocated volumes. `promoted` maps volume names to new primaries that `view` does not show yet."""
    unreachable = [member for member in group if _has_unreachable_primary(view, member)]
    chosen = {member.spec.name: node.id for member in unreachable if (node := find_chosen_node(view, member))}
    others = [member for member in unreachable if member.spec.name not in chosen]
    decision = _replace_unreachable_primary(view, group, others, ages, {**promoted, **chosen})
    if chosen:
        decision = _add_chosen_nodes(view, decision, unreachable, chosen, ages)

    successors = dict(decision.successors)
    delays = [decision.recheck_after]
    for member in group:
        if member.spec.name in chosen:
            continue
        if describe_placement_conflict(view, member):
            choice = _replace_forgotten_primary(view, group, member, ages)
        elif is_primary_ready(view, member):
            choice = _replace_primary_without_data(view, member)
        else:
            continue
        if choice.remaining > 0:
            delays.append(choice.remaining)
        elif choice.node_id:
            successors[member.spec.name] = choice.node_id
    return decision._replace(successors=successors, recheck_after=min(filter(None, delays), default=0.0))


def seconds_until_fenced(
    view: StoreView, placement: VolumePlacement, successor_id: str, has_reconnected: Callable[[str], bool]
) -> float:
    """Return the seconds of silence after which the primary has stopped writing, even if the successor has forgotten a promise.

    The only manager's node may have offered one before its reboot. The primary gives it up when it begins its next session.
    """
    timeout = placement.failover_timeout / SECOND
    manager = find_sole_manager(view)
    may_have_offered = manager is not None and manager.id == successor_id and successor_id in placement.states
    if may_have_offered and not has_reconnected(placement.primary):
        return timeout * OUTAGE_TIMEOUT_FACTOR
    return timeout


def _has_unreachable_primary(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the volume still depends on a node that is down or removed. A moving anonymous volume counts as a pin instead."""
    return not is_primary_ready(view, placement) and not placement.released and not placement.owner


def _is_silent(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether an unreachable primary can return, unlike a node that was removed."""
    return view.get(Node, placement.primary) is not None


def _has_lost_data(placement: VolumePlacement) -> bool:
    """Return whether the primary has reported that it has no data, as after its disk was replaced."""
    state = placement.states.get(placement.primary, _STATE_WITH_DATA)
    is_reverting = is_reinstating(placement) and state.preserved_volumes
    return state.epoch == 0 and not is_reverting


def _may_return_with_newer_data(view: StoreView, placement: VolumePlacement, replica_id: str) -> bool:
    if not _is_silent(view, placement) or _has_lost_data(placement):
        return False
    return not has_final_sync(view, placement, replica_id)


def _replace_unreachable_primary(
    view: StoreView,
    group: Sequence[VolumePlacement],
    unreachable: Sequence[VolumePlacement],
    ages: LeaderAges,
    promoted: Mapping[str, str],
) -> FailoverDecision:
    replaceable = [member for member in unreachable if has_replica(view, member) or may_start_empty(view, member)]
    if not replaceable:
        return FailoverDecision()

    slowest = max(replaceable, key=lambda member: member.failover_timeout)
    if blocker := _describe_blocker(view, unreachable, slowest):
        return FailoverDecision(wait=FailoverWait(blocker=blocker), recheck_after=BLOCKED_POLL_INTERVAL)

    ranks = rank_failover_nodes(view, group, promoted)
    choices = [_choose_replacement(view, member, ranks, ages) for member in replaceable]
    if outdated := _await_user_if_outdated(view, replaceable, choices):
        return FailoverDecision(wait=outdated, recheck_after=BLOCKED_POLL_INTERVAL)

    longest = max(choices, key=lambda choice: choice.timeout)
    wait = FailoverWait(timeout=slowest.failover_timeout)
    if (timeout := round(longest.timeout * SECOND)) > wait.timeout:
        wait = FailoverWait(timeout=timeout, extension_reason=longest.extension_reason)
    if promising_node := _find_promising_node(replaceable, choices):
        wait = FailoverWait(timeout=wait.timeout, promising_node=promising_node)
        return FailoverDecision(wait=wait, recheck_after=BLOCKED_POLL_INTERVAL)
    if (remaining := max(choice.remaining for choice in choices)) > 0:
        return FailoverDecision(wait=wait, recheck_after=remaining)

    successors = {}
    released = set()
    for member, choice in zip(replaceable, choices, strict=True):
        if may_start_empty(view, member):
            released.add(member.spec.name)
        elif _is_silent(view, member) and (pending := _await_replica_node(member, choice.node_id, wait, ages)):
            return pending
        elif choice.node_id:
            successors[member.spec.name] = choice.node_id
    return FailoverDecision(successors, frozenset(released))


def _add_chosen_nodes(
    view: StoreView,
    decision: FailoverDecision,
    unreachable: Sequence[VolumePlacement],
    chosen: Mapping[str, str],
    ages: LeaderAges,
) -> FailoverDecision:
    """Extend the decision on the other volumes by those in `chosen`, which maps their names to the nodes that a user chose."""
    if decision.wait and not decision.wait.blocker:
        return decision

    members = [member for member in unreachable if member.spec.name in chosen]
    timeout = max(member.failover_timeout for member in members)
    if promising_node := _find_promising_node(members, [_Choice(chosen[member.spec.name]) for member in members]):
        wait = FailoverWait(timeout=timeout, promising_node=promising_node)
        return FailoverDecision(wait=wait, recheck_after=BLOCKED_POLL_INTERVAL)

    delays = []
    for member in members:
        fenced_after = seconds_until_fenced(view, member, chosen[member.spec.name], ages.has_reconnected)
        delays.append(fenced_after - ages.heartbeat_age(member.primary))
    delays += [MIN_CONTACT_AGE - ages.contact_age(node_id) for node_id in chosen.values()]
    if (remaining := max(delays)) > 0:
        return FailoverDecision(wait=decision.wait or FailoverWait(timeout=timeout), recheck_after=remaining)
    return decision._replace(successors={**decision.successors, **chosen})


def _describe_blocker(view: StoreView, unreachable: Sequence[VolumePlacement], slowest: VolumePlacement) -> str:
    """Explain why the volumes do not fail over however long the primary is silent, or return ""."""
    if slowest.failover_timeout >= FAILOVER_NEVER:
        return f"volume {slowest.spec.name} has `failover_after: never`{describe_manual_failover(view, slowest)}"

    recoverable = [member for member in unreachable if not awaits_restore(view, member)]
    conflicts = (describe_placement_conflict(view, member) for member in recoverable)
    silent = [member for member in unreachable if _is_silent(view, member)]
    return next(filter(None, conflicts), "") or describe_failover_tie(view, silent)


def _await_user_if_outdated(
    view: StoreView, placements: Sequence[VolumePlacement], choices: Sequence[_Choice]
) -> FailoverWait | None:
    """Return the wait for `volume choose` if one of the replicas that would be promoted lacks too many writes."""
    outdated = [
        (placement, choice.node_id)
        for placement, choice in zip(placements, choices, strict=True)
        if is_node_reachable(view, choice.node_id) and is_replica_outdated(placement, choice.node_id)
        if _may_return_with_newer_data(view, placement, choice.node_id)
    ]
    if not outdated:
        return None

    cause, remedy = explain_outdated_replica(view, *outdated[0])
    node_ids = {placement.spec.name: node_id for placement, node_id in outdated}
    return FailoverWait(blocker=f"{cause}. To keep them, {remedy}", outdated_replicas=node_ids)


def _find_promising_node(placements: Sequence[VolumePlacement], choices: Sequence[_Choice]) -> str:
    """Return the ID of a chosen node that reports a promise for its volume, or ""."""
    for placement, choice in zip(placements, choices, strict=True):
        if placement.states.get(choice.node_id, VolumeState()).promise_seconds:
            return choice.node_id
    return ""


def _await_replica_node(
    placement: VolumePlacement, node_id: str, wait: FailoverWait, ages: LeaderAges
) -> FailoverDecision | None:
    """Return the decision to wait if there is no such node, or if it has only just connected."""
    if not node_id:
        blocker = f"no node with a replica of volume {placement.spec.name} is reachable. Start one, or the primary"
        return FailoverDecision(wait=FailoverWait(blocker=blocker))
    remaining = MIN_CONTACT_AGE - ages.contact_age(node_id)
    if remaining <= 0:
        return None
    return FailoverDecision(wait=FailoverWait(timeout=wait.timeout, awaited_node=node_id), recheck_after=remaining)


def _choose_replacement(
    view: StoreView, placement: VolumePlacement, ranks: Mapping[str, int], ages: LeaderAges
) -> _Choice:
    """Choose the newest replica. Skip one only if its node has timed out too."""
    if may_start_empty(view, placement):
        return _Choice(remaining=placement.failover_timeout / SECOND - ages.heartbeat_age(placement.primary))

    for candidate in failover_candidates(view, placement, ranks):
        is_ready = is_node_reachable(view, candidate.id)
        silence = ages.heartbeat_age(placement.primary)
        if not is_ready:
            silence = min(silence, ages.heartbeat_age(candidate.id))

        extension_reason = _explain_longer_wait(view, placement, candidate.id, ages)
        timeout = _timeout_for_replica(view, placement, candidate.id, ages, bool(extension_reason))
        remaining = timeout - silence
        if is_ready or remaining > 0:  # even if it is unschedulable: the volume then moves without data loss
            return _Choice(candidate.id, remaining, timeout, extension_reason)
    return _Choice()


def _timeout_for_replica(
    view: StoreView, placement: VolumePlacement, replica_id: str, ages: LeaderAges, is_extended: bool
) -> float:
    """Return the seconds of silence after which the replica may be promoted. It is never before the primary is fenced."""
    timeout = placement.failover_timeout / SECOND
    if not _is_silent(view, placement):
        return timeout
    if is_extended:
        return timeout * OUTAGE_TIMEOUT_FACTOR
    return seconds_until_fenced(view, placement, replica_id, ages.has_reconnected)


def _explain_longer_wait(view: StoreView, placement: VolumePlacement, replica_id: str, ages: LeaderAges) -> str:
    """Return why the replica may lack more than the last seconds of writes, or why the primary is probably booting. Or return "".

    A user who requests the failover has decided against that wait. The signs of a cluster-wide outage are that the replica's node
    has restarted, and that this leader has never heard from the primary.
    """
    if placement.failover_request or not _may_return_with_newer_data(view, placement, replica_id):
        return ""
    if has_missed_final_sync(view, placement, replica_id):
        return "the node shut down without its last sync"
    if find_lag_report(placement, replica_id).is_failing:
        return "its syncs were failing"

    leader_age = ages.leader_age()  # read first, because both ages grow
    if placement.states[replica_id].restarted and ages.heartbeat_age(placement.primary) >= leader_age:
        return "the node may still be booting after a power failure"
    return ""


def _replace_forgotten_primary(
    view: StoreView, group: Sequence[VolumePlacement], placement: VolumePlacement, ages: LeaderAges
) -> _Choice:
    """Choose an orphaned replica after the failover timeout, by which its primary would have reported or been fenced."""
    successor = find_orphaned_replica(view, placement)
    if not successor:
        return _Choice()
    timeout = max(member.failover_timeout for member in group if member is placement or not member.owner)
    if timeout >= FAILOVER_NEVER:
        return _Choice()
    return _Choice(successor, timeout / SECOND - ages.leader_age())


def _replace_primary_without_data(view: StoreView, placement: VolumePlacement) -> _Choice:
    """Choose the newest reachable replica if the connected primary reports no data."""
    if not _has_lost_data(placement):
        return _Choice()

    ready = (node.id for node in failover_candidates(view, placement, {}) if is_node_reachable(view, node.id))
    return _Choice(next(ready, ""))
