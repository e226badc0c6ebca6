"""Summarizes a stack for a list, as one state and one commit. `shoal status` has the details."""

from __future__ import annotations

from common.model import Service, Stack
from common.model.stack import DEPLOYING, FAILED, ROLLED_BACK
from common.one_off import ONE_OFF_LABEL
from common.protocol.checkup import ERROR
from manager.findings.verdict import ServiceAssessor
from manager.stacks.history.serving import describe_serving
from manager.stacks.revisions import find_stack
from manager.state.services.health import CONVERGING, HEALTHY
from manager.state.stacks.progress import awaits_result
from manager.state.tasks.slots import has_job_mode
from manager.store.base import StoreView


def describe_stack_state(view: StoreView, name: str) -> str:
    members = view.find(Service, "stack", name)
    services = [each for each in members if not each.pending_delete and ONE_OFF_LABEL not in each.spec.labels]
    if not services:
        return "not deployed"
    servers = [service for service in services if not has_job_mode(service)]
    if all(service.stopped for service in servers or services):
        return "stopped"

    verdicts = [*map(ServiceAssessor(view).assess, services)]
    if any(problem.level == ERROR for verdict in verdicts for problem in verdict.problems):
        return "failing"
    stack = find_stack(view, name)  # Docker's client creates none
    if stack and (outcome := _describe_unsuccessful_deploy(stack)):
        return outcome

    states = {verdict.health.state for verdict in verdicts if not verdict.is_excused}
    if states - {HEALTHY, CONVERGING}:
        return "degraded"
    return DEPLOYING if CONVERGING in states else "running"


def _describe_unsuccessful_deploy(stack: Stack) -> str:
    revision = stack.current_revision
    if revision.status == FAILED and any(each.state == ROLLED_BACK for each in revision.progress.values()):
        return ROLLED_BACK
    is_unresolved = any(map(awaits_result, revision.progress.values()))
    return revision.status if revision.status in (DEPLOYING, FAILED) and is_unresolved else ""


def find_serving_commit(view: StoreView, name: str) -> str:
    """Return the oldest commit that still serves, so that a new one appears only once it is fully in effect, or ""."""
    stack = find_stack(view, name)
    serving = describe_serving(view, stack) if stack else []
    source = serving[0]["Source"] if serving else None
    return source.get("Commit", "") if source else ""
