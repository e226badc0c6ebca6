"""Keeps a repeated deploy quiet about conditions that users often accept: several writers, only two servers, and no failover.

A deploy records these notes in the stack, and later deploys omit them for as long as they apply. A dry run reports them all.
The record is needed because a condition can also start with a change to the cluster, which no comparison of revisions shows.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.model import Service, ServiceSpec, Stack
from manager.scheduling.scheduler.volume_topology import two_server_warnings
from manager.stacks.plans.plan import DeployPlan, format_service_note
from manager.stacks.revisions import find_stack
from manager.state.volumes.volumes import shared_volume_warnings
from manager.store.base import StoreView


def record_reported_notes(
    planned_view: StoreView, stack: Stack, deployed: Mapping[str, ServiceSpec], failover_notes: Mapping[str, str]
) -> Stack:
    """Return `stack` with the current notes of the deployed services. Those that a partial deploy leaves out keep theirs."""
    defined = stack.current_revision.project.get("services", {})
    reported = {key: notes for key, notes in stack.reported_notes.items() if key in defined and key not in deployed}

    for key, spec in deployed.items():
        (admitted,) = planned_view.find(Service, "name", spec.name)
        warnings = [
            *two_server_warnings(planned_view, admitted.spec),
            *shared_volume_warnings(planned_view, admitted.spec),
        ]
        if warnings:
            reported[key] = [format_service_note(key, text) for text in warnings]
        if key in failover_notes:
            reported.setdefault(key, []).append(failover_notes[key])
    return replace(stack, reported_notes=reported)


def without_reported_notes(view: StoreView, plan: DeployPlan) -> DeployPlan:
    """Return `plan` without the notes that the stored stack has on record."""
    stack = find_stack(view, plan.name)
    if stack is None:
        return plan

    reported = {note for notes in stack.reported_notes.values() for note in notes}
    return replace(plan, notes=[note for note in plan.notes if note not in reported])
