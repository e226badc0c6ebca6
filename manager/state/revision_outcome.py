"""Determines whether a stack revision was deployed successfully.

While the current revision is stored as DEPLOYING, its outcome follows the health of its services. The outcome is stored, and no longer
changes, when a service fails, when all services have been stable for a while, or when the next revision replaces it.
"""

from __future__ import annotations

from datetime import timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.model import EPOCH, Revision, Service, Stack
from common.model.stack import DEPLOYING, FAILED, SUCCEEDED, SUPERSEDED
from common.text.update_failure import summarize_update_failure
from manager.state import health
from manager.state.canary import awaits_approval
from manager.state.task_counts import tasks_in_phase
from manager.store.base import StoreView

SUCCESS_UPTIME = timedelta(seconds=30)  # a task that crashes sooner still fails its revision
_MAX_MESSAGE_LENGTH = 1000  # characters


class RevisionOutcome(NamedTuple):
    """A revision's status, or "" if it is unknown. `message` names the service that failed or that the deploy is waiting for.

    `is_blocked` means that the deploy continues, but that the service reports an error.
    """

    status: str
    message: str = ""
    is_blocked: bool = False


def assess_revision(view: StoreView, stack: Stack, revision: Revision) -> RevisionOutcome:
    if revision.status != DEPLOYING:
        return RevisionOutcome(revision.status, revision.error)
    if revision.number != stack.current_revision.number:
        return RevisionOutcome("")  # a manager of an earlier release replaced it
    outcomes = [_assess_service(view, service, revision) for service in _revision_services(view, stack)]
    worst = max(outcomes, key=_severity, default=RevisionOutcome(DEPLOYING))
    return worst._replace(message=worst.message[:_MAX_MESSAGE_LENGTH])


def record_final_outcome(view: StoreView, stack: Stack) -> Stack:
    """Return `stack` with the outcome of its current revision stored, or `stack` itself if that can still change."""
    outcome = assess_revision(view, stack, stack.current_revision)
    is_final = outcome.status == FAILED or (outcome.status == SUCCEEDED and _are_tasks_stable(view, stack))
    return with_outcome(stack, outcome) if is_final else stack


def record_outcome_before_replacement(view: StoreView, stack: Stack) -> Stack:
    """Return `stack` with the outcome that its current revision has reached so far."""
    if stack.current_revision.status != DEPLOYING:
        return stack
    outcome = assess_revision(view, stack, stack.current_revision)
    if outcome.status == DEPLOYING:
        outcome = RevisionOutcome(FAILED, outcome.message) if outcome.is_blocked else RevisionOutcome(SUPERSEDED)
    return with_outcome(stack, outcome)


def with_outcome(stack: Stack, outcome: RevisionOutcome) -> Stack:
    current = replace(stack.current_revision, status=outcome.status, error=outcome.message)
    return replace(stack, revisions=[*stack.revisions[:-1], current])


def _revision_services(view: StoreView, stack: Stack) -> list[Service]:
    names = {cluster_service_name(stack.spec.name, key) for key in stack.current_revision.project.get("services", {})}
    services = (service for service in view.find(Service, "stack", stack.spec.name) if not service.pending_delete)
    return sorted((service for service in services if service.spec.name in names), key=lambda each: each.spec.name)


def _assess_service(view: StoreView, service: Service, revision: Revision) -> RevisionOutcome:
    name, update = service.spec.name, service.update_status
    if update and update.state.startswith("rollback") and (update.started_at or EPOCH) >= revision.at:
        return RevisionOutcome(FAILED, f"{name}: {summarize_update_failure(update.message)}")
    current = health.assess_health(view, service)
    message = f"{name}: {current.reason or 'starting'}"
    if current.state in (health.FAILING, health.FAILED):
        return RevisionOutcome(FAILED, message)
    if current.state == health.HEALTHY and not awaits_approval(service):
        return RevisionOutcome(SUCCEEDED)
    return RevisionOutcome(DEPLOYING, message, is_blocked=current.state == health.DEGRADED)


def _severity(outcome: RevisionOutcome) -> tuple[int, bool]:
    return (SUCCEEDED, DEPLOYING, FAILED).index(outcome.status), outcome.is_blocked


def _are_tasks_stable(view: StoreView, stack: Stack) -> bool:
    newest = (next(tasks_in_phase(view, service, "running"), None) for service in _revision_services(view, stack))
    return all(view.now - (task.status.up_since or EPOCH) >= SUCCESS_UPTIME for task in newest if task)
