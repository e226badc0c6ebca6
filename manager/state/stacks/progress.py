"""Decides whether each service of a revision has reached its definition, and so whether the deploy has succeeded.

The result is stored in the revision by manager/loops/stacks/deployments.py, and is history from then on. Whether a service works now is a
separate question, for manager/findings/verdict.py.

    DEPLOYING ──▶ STABLE or COMPLETED     it has worked for its monitor period, or has exited successfully
              ──▶ FAILED                  it can still become STABLE or COMPLETED, until a revision or a direct update replaces it
              ──▶ ROLLED_BACK             a rollback has restored its last stable version
              ──▶ SUPERSEDED              it was changed or removed before it had a result
"""

from __future__ import annotations

from datetime import datetime, timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.service_names import cluster_service_name
from common.model import EPOCH, Revision, Service, Stack, Task, TaskSpec, TaskState
from common.model.stack import (
    COMPLETED,
    DEPLOYING,
    FAILED,
    REACHED_STATES,
    ROLLED_BACK,
    SKIPPED,
    STABLE,
    SUCCEEDED,
    SUPERSEDED,
    ServiceProgress,
)
from common.text.update_failure import summarize_update_failure
from manager.state.services import health
from manager.state.services.dependencies import is_awaited_to_complete, is_replacing_tasks
from manager.state.services.policy import is_exposed, service_policy
from manager.state.stacks.ended_jobs import list_ended_jobs
from manager.state.stacks.secondary_jobs import has_failed_for_good, is_secondary_job
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.slots import has_job_mode, task_uptime, timedelta_from_ns
from manager.state.tasks.specs import is_same_task_template, without_placement
from manager.state.tasks.task_counts import permanently_finished_tasks, tasks_in_phase
from manager.store.base import StoreView

MAX_ERROR_LENGTH = 1000  # characters
# Covers draining and the default grace period. A longer stop must not make a deploy time out.
_SCALE_DOWN_WAIT = timedelta(seconds=25)


def advance_stack(view: StoreView, stack: Stack) -> Stack:
    """Return `stack` with the progress that its services have made."""
    revisions = []
    for revision in stack.revisions:
        is_current = revision is stack.current_revision
        progress = {key: advance_progress(view, each, is_current=is_current) for key, each in revision.progress.items()}
        if is_current:
            inherited = (key for key, each in progress.items() if _is_deployed_by_earlier_revision(stack, key, each))
            progress |= {key: without_secondary_failure(view, stack, progress[key]) for key in inherited}
        revisions.append(with_progress(stack, revision, progress))
    return replace(stack, revisions=revisions, ended_jobs=list_ended_jobs(view, stack))


def _is_deployed_by_earlier_revision(stack: Stack, key: str, progress: ServiceProgress) -> bool:
    """Return whether a record that has just failed is a copy of one that an earlier revision was still following."""
    if progress.state != FAILED:
        return False
    earlier = filter(None, (revision.progress.get(key) for revision in stack.revisions[:-1]))
    following = (each for each in earlier if each.state == DEPLOYING)
    return any(
        (each.service_id, each.spec_version) == (progress.service_id, progress.spec_version) for each in following
    )


def without_secondary_failure(view: StoreView, stack: Stack, progress: ServiceProgress) -> ServiceProgress:
    """Return the record of a service that a deploy has left alone. A secondary project's failed job does not fail that deploy."""
    service = view.get(Service, progress.service_id)
    if progress.state != FAILED or service is None or not is_secondary_job(view, stack, service):
        return progress
    if service.stopped or has_failed_for_good(view, service):
        return replace(progress, state=SKIPPED, error="")
    return progress


def with_progress(stack: Stack, revision: Revision, progress: dict[str, ServiceProgress]) -> Revision:
    """Return the revision with `progress` and the status that follows from it. A revision that has succeeded keeps that status."""
    if progress == revision.progress:
        return revision
    revision = replace(revision, progress=progress)
    if revision.status in (SUCCEEDED, ""):
        return revision

    states = {each.state for each in progress.values()}
    for state in (FAILED, ROLLED_BACK):
        if state in states:
            failed = (key for key, each in progress.items() if each.state == state)
            cause = min(failed, key=lambda key: (not progress[key].failed_task, key))
            name = cluster_service_name(stack.spec.name, cause)
            return replace(revision, status=FAILED, error=f"{name}: {progress[cause].error}")
    status = next((state for state in (SUPERSEDED, DEPLOYING) if state in states), SUCCEEDED)
    return replace(revision, status=status, error="")


def advance_progress(view: StoreView, progress: ServiceProgress, *, is_current: bool) -> ServiceProgress:
    """Return a service's next record. An earlier revision only follows the services that it is still deploying."""
    if not is_current and progress.state != DEPLOYING:
        return progress
    service = view.get(Service, progress.service_id)
    if service is None or service.pending_delete:
        return _superseded(progress, "the service was removed")

    if awaits_result(progress) and progress.spec_version != service.spec_version.index:
        progress = _follow_version_change(service, progress)
    if progress.state == STABLE and _has_completed_late(view, service, progress):
        return replace(progress, state=COMPLETED, stable_version=0)
    if not is_unfinished(service, progress) or service.stopped or is_replacing_tasks(service):
        return progress

    current = health.assess_health(view, service)
    if is_ready(view, service, current) and not monitor_deadline(view, service):
        return progress if _is_scaling_down(view, service, progress) else _reached(service, progress, current)
    if progress.state == DEPLOYING and (current.state in (health.FAILING, health.FAILED) or current.dependency_failed):
        return replace(progress, state=FAILED, error=current.reason[:MAX_ERROR_LENGTH])
    return progress


def awaits_result(progress: ServiceProgress) -> bool:
    """Return whether the service's condition is still the deploy's doing."""
    return progress.state == DEPLOYING or (progress.state == FAILED and not progress.was_fixed)


def _is_scaling_down(view: StoreView, service: Service, progress: ServiceProgress) -> bool:
    """Return whether the deploy waits for removed replicas. The service's health ignores them, but `service ls` counts them."""
    if progress.state != DEPLOYING or has_job_mode(service):
        return False
    removed = (task for task in view.find(Task, "service", service.id) if task.desired_state is TaskState.REMOVE)
    running = (task for task in removed if task.status.state is TaskState.RUNNING)
    return any(pending_deadline(task.updated_at, _SCALE_DOWN_WAIT, view.now) for task in running)


def _has_completed_late(view: StoreView, service: Service, progress: ServiceProgress) -> bool:
    """Return whether the service has turned out to be a migration that no other service waits for."""
    task = next(permanently_finished_tasks(view, service, "complete"), None)
    if task is None or task.spec_version.index != progress.spec_version or is_exposed(service.spec):
        return False
    is_prompt = task_uptime(service, task) <= timedelta_from_ns(service_policy(service).ready_timeout)
    return is_prompt and not health.assess_health(view, service).running


def is_unfinished(service: Service, progress: ServiceProgress) -> bool:
    """Return whether the record awaits a result. A version from a direct service update can earn the stable mark too."""
    version = service.spec_version.index
    if version == progress.spec_version:
        return progress.state in (DEPLOYING, FAILED)
    if progress.state == FAILED and not progress.was_fixed:
        return True
    return version != progress.stable_version and progress.state != COMPLETED and not has_job_mode(service)


def close_progress(view: StoreView, progress: ServiceProgress, successor: int) -> ServiceProgress:
    """Return the result of a service that revision `successor` is about to replace."""
    service = view.get(Service, progress.service_id)
    if service is None or progress.state != DEPLOYING:
        return progress
    current = health.assess_health(view, service)
    if current.state in (health.HEALTHY, health.CONVERGING):
        progress = replace(progress, was_ready=is_ready(view, service, current))
        return _superseded(progress, f"revision {successor} replaced it before it was ready")
    return replace(progress, state=FAILED, error=current.reason[:MAX_ERROR_LENGTH])


def is_ready(view: StoreView, service: Service, current: health.ServiceHealth) -> bool:
    """Return whether the service matches its spec, although its monitor period may not have passed."""
    if service.stopped or current.state != health.HEALTHY or awaits_approval(service):
        return False
    is_running_migration = current.running and not service.spec.schedule and is_awaited_to_complete(view, service)
    return not is_running_migration


def monitor_deadline(view: StoreView, service: Service) -> datetime | None:
    """Return when the newest task will have run for the monitor period, or None if it has, or if an update has monitored it."""
    newest = next(tasks_in_phase(view, service, "running"), None)
    if newest is None or has_job_mode(service):
        return None
    if service.update_status and service.update_status.completed_at and newest.settled_at:
        return None
    monitor = timedelta_from_ns(service_policy(service).update.monitor)
    return pending_deadline(newest.status.up_since or EPOCH, monitor, view.now)


def monitored_time(view: StoreView, service: Service) -> timedelta:
    """Return how much of a ready service's monitor period has passed."""
    period = timedelta_from_ns(service_policy(service).update.monitor)
    remaining = (monitor_deadline(view, service) or view.now) - view.now
    return max(period - remaining, timedelta())


def with_rollback(service: Service, progress: ServiceProgress) -> ServiceProgress:
    message = service.update_status.message if service.update_status else "the update was rolled back"
    error = summarize_update_failure(message.removeprefix("rollback completed: "))[:MAX_ERROR_LENGTH]
    failed_task = service.update_status.reason.task_id if service.update_status else ""
    return replace(progress, state=ROLLED_BACK, error=error, failed_task=failed_task)


def _follow_version_change(service: Service, progress: ServiceProgress) -> ServiceProgress:
    """Handle a new version that no revision has deployed: a rollback, a forced restart or a direct update."""
    version = service.spec_version.index
    update = service.update_status
    if update and update.state.startswith("rollback"):
        return with_rollback(service, progress)
    if version == progress.stable_version and progress.state == FAILED:
        return progress  # a return to the stable version does not make this one succeed
    deployed = service.past_templates.get(progress.spec_version)
    if deployed and is_same_task_template(_definition_of(deployed), _definition_of(service.spec.task_template)):
        return replace(progress, spec_version=version)
    return _superseded(progress, "the service was updated directly before it was ready")


def _definition_of(template: TaskSpec) -> TaskSpec:
    return replace(without_placement(template), force_update=0)


def _superseded(progress: ServiceProgress, reason: str) -> ServiceProgress:
    return replace(progress, state=SUPERSEDED, error=reason) if progress.state == DEPLOYING else progress


def _reached(service: Service, progress: ServiceProgress, current: health.ServiceHealth) -> ServiceProgress:
    version = service.spec_version.index
    if current.running and not has_job_mode(service):
        progress = replace(progress, stable_version=version)

    is_failure_hidden = progress.state == FAILED and not current.desired and not has_job_mode(service)  # scaled to zero
    if is_failure_hidden:
        return progress
    if version != progress.spec_version:
        return replace(progress, was_fixed=progress.state == FAILED)
    has_exited = current.done and not current.running
    return replace(progress, state=COMPLETED if has_exited else STABLE, error="")


def describe_revision(view: StoreView, revision: Revision) -> str:
    """Return the revision's error, or what it is waiting for."""
    if revision.status != DEPLOYING:
        return revision.error
    pending = (each for _, each in sorted(revision.progress.items()) if each.state not in REACHED_STATES)
    waits = []
    for service in filter(None, (view.get(Service, each.service_id) for each in pending)):
        current = health.assess_health(view, service)
        reason = "stopped" if service.stopped else current.reason or "starting"
        waits.append((current.state != health.DEGRADED, f"{service.spec.name}: {reason}"))
    return min(waits)[1][:MAX_ERROR_LENGTH] if waits else ""
