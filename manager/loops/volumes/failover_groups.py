"""Splits colocated volumes into the groups that fail over together (manager/loops/volumes/failover_decision.py).

A volume's group has the volumes that its users need, directly or through other services. Its idle readers do not count
(manager/state/volumes/idle_readers.py), so the relation has a direction: a backup job's archive waits for the database's volume, but
not the reverse. Each volume is in its own group, so it never fails over before its own timeout, by which its writers are fenced.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from common.model import VolumePlacement
from manager.loops.volumes.failover_decision import FailoverDecision, LeaderAges, decide_failover
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.idle_readers import find_failover_users, is_idle_reader
from manager.state.volumes.volumes import is_primary_ready, services_pinned_to_volume
from manager.store.base import StoreView


def decide_group_failovers(
    view: StoreView, colocated: Sequence[VolumePlacement], ages: LeaderAges, promoted: Mapping[str, str]
) -> dict[str, FailoverDecision]:
    """Return the decision for each of the colocated volumes, by name."""
    decisions: dict[str, FailoverDecision] = {}
    primaries = dict(promoted)
    for group, names in _find_failover_groups(view, colocated):
        decision = decide_failover(view, group, ages, primaries)
        decisions |= dict.fromkeys(names, decision)
        primaries |= {name: decision.successors[name] for name in names if name in decision.successors}
    return decisions


def _find_failover_groups(
    view: StoreView, colocated: Sequence[VolumePlacement]
) -> list[tuple[Sequence[VolumePlacement], list[str]]]:
    """Return each group with the names of the volumes that it decides. A group precedes those that contain it."""
    by_name = {member.spec.name: member for member in colocated}
    are_primaries_ready = all(is_primary_ready(view, member) for member in colocated)
    if are_primaries_ready or not any(_has_idle_reader(view, name) for name in by_name):
        return [(colocated, [*by_name])]

    decided: dict[tuple[str, ...], list[str]] = {}
    for name, member in by_name.items():
        needed = (other.spec.name for other in colocated_volumes(view, member, find_failover_users))
        decided.setdefault(tuple(other for other in needed if other in by_name), []).append(name)
    return [([by_name[name] for name in group], decided[group]) for group in sorted(decided, key=len)]


def _has_idle_reader(view: StoreView, name: str) -> bool:
    return any(is_idle_reader(view, service, mount) for service, mount in services_pinned_to_volume(view, name))
