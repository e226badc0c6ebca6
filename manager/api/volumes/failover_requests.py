"""Ends the wait for a primary that is cut off, for one group of volumes.

That primary may still be writing, so the user's choice is only recorded. manager/loops/volumes/failover_decision.py decides when it
takes effect.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from math import ceil, inf

from msgspec.structs import replace

from common.model import Node, VolumePlacement, VolumeState
from common.model.volume_placement import FailoverRequest
from manager.loops.volumes.failover_decision import FailoverDecision, LeaderAges, seconds_until_fenced
from manager.loops.volumes.failover_groups import decide_group_failovers
from manager.state.lookup import node_name, summarize_names
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.reproducible import is_reproducible
from manager.state.volumes.volumes import describe_promise_end, describe_requested_failover, has_replica
from manager.store.base import StoreView

_ALL_TIMEOUTS_EXPIRED = LeaderAges(
    heartbeat_age=lambda _: inf, contact_age=lambda _: inf, leader_age=lambda: inf, has_reconnected=lambda _: True
)


def end_group_wait(view: StoreView, placement: VolumePlacement, node: Node) -> list[VolumePlacement]:
    """Return the other volumes of the group on the same primary, each with a request. An earlier choice of the same node stays."""
    siblings = []
    for other in _find_siblings(view, placement):
        request = other.failover_request
        if request is None or request.node_id != node.id:
            request = FailoverRequest()
        siblings.append(replace(other, failover_request=request))
    return siblings


def cancel_group_requests(view: StoreView, placement: VolumePlacement) -> list[VolumePlacement]:
    group = (placement, *_find_siblings(view, placement))
    return [replace(member, failover_request=None) for member in group if member.failover_request]


def request_failover(
    view: StoreView,
    placement: VolumePlacement,
    node: Node,
    *,
    empty: bool,
    silence: float,
    has_reconnected: Callable[[str], bool],
) -> list[VolumePlacement]:
    """Return the group with its requests, starting with this volume. `silence` is the age of the primary's last heartbeat."""
    request = FailoverRequest(node_id=node.id, empty=empty)
    group = [replace(placement, failover_request=request), *end_group_wait(view, placement, node)]

    leaving = _select_leaving(group, _predict_decisions(view, group))
    timeout = max(seconds_until_fenced(view, member, node.id, has_reconnected) for member in leaving)
    promised = max(_find_promised_seconds(member, node.id) for member in leaving)
    due_at = view.now + timedelta(seconds=max(timeout - silence, promised))
    return [
        replace(member, failover_request=replace(member.failover_request or request, due_at=due_at)) for member in group
    ]


def describe_group_request(view: StoreView, group: Sequence[VolumePlacement]) -> list[str]:
    """Explain what will happen to the result of `request_failover`, and when."""
    named, *others = group
    request = named.failover_request
    assert request is not None
    seconds = ceil((request.due_at - view.now).total_seconds())
    lines = [f"Volume {named.spec.name} will {describe_requested_failover(view, request)} (in {seconds}s)."]
    if _find_promised_seconds(named, request.node_id):
        lines.append(f"It may be sooner: it waits until {describe_promise_end(view, named, request.node_id)}.")

    decisions = _predict_decisions(view, group)
    leaving = [member.spec.name for member in _select_leaving(others, decisions)]
    if leaving:
        lines.append(f"These volumes fail over with it: {summarize_names(leaving)}.")
    for member in (member for member in others if member.spec.name not in leaving):
        name = member.spec.name
        if is_reproducible(view, name) and not has_replica(view, member):
            lines.append(f"Volume {name} is then recreated from the project's files.")
            continue
        wait = decisions[name].wait
        reason = (
            wait.blocker
            if wait and wait.blocker
            else f"it has no replica (see `shoal volume choose {name} NODE --empty`)"
        )
        lines.append(f"Volume {name} does not fail over: {reason}.")

    primary = view.get(Node, named.primary)
    assert primary is not None
    lines.append(
        f"Node {node_name(primary)} may still be writing until `failover_after` has passed. If it returns first, nothing fails over."
    )
    return lines


def _find_siblings(view: StoreView, placement: VolumePlacement) -> list[VolumePlacement]:
    others = (other for other in colocated_volumes(view, placement) if other.id != placement.id)
    return [other for other in others if other.primary == placement.primary]


def _predict_decisions(view: StoreView, group: Sequence[VolumePlacement]) -> dict[str, FailoverDecision]:
    """Return the decisions that follow once all timeouts and promises have expired, by volume name."""
    return decide_group_failovers(view, [*map(_without_promises, group)], _ALL_TIMEOUTS_EXPIRED, {})


def _without_promises(placement: VolumePlacement) -> VolumePlacement:
    states = {id: replace(state, promise_seconds=0) for id, state in placement.states.items()}
    return replace(placement, states=states)


def _find_promised_seconds(placement: VolumePlacement, node_id: str) -> int:
    return placement.states.get(node_id, VolumeState()).promise_seconds


def _select_leaving(
    volumes: Sequence[VolumePlacement], decisions: Mapping[str, FailoverDecision]
) -> list[VolumePlacement]:
    leaving = {name for name, decision in decisions.items() if name in decision.successors or name in decision.released}
    return [member for member in volumes if member.spec.name in leaving]
