"""Decides which version of a service is stable: the one that keeps serving during an update, and that a rollback restores.

A version of a `shoal up` service is stable once its revision has recorded that it worked (manager/state/stacks/progress.py). One that
is replaced sooner is judged by its tasks. When an update replaces it, this module stores it in `Service.fallback` and
`Service.previous_spec`, where it stays until an update completes or is rolled back, however many deploys follow. Any service keeps its
approved version during a canary. Otherwise, `previous_spec` is the spec before the last update, as in Swarm.

No other module writes these two fields.
"""

from __future__ import annotations

from datetime import timedelta

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import EPOCH, Service, ServiceSpec, Task, TaskState, UpdateStatus
from common.model.service import UpdateFallback
from common.text.listening_ports import MAX_LISTED_PORTS
from manager.state.progress_lookup import is_marked_stable
from manager.state.services.dependencies import is_awaited_to_complete
from manager.state.services.health import STABLE_UPTIME
from manager.state.services.job_releases import has_passed_dependencies
from manager.state.services.kept_settings import carry_direct_update
from manager.state.services.policy import replaces_despite_failure, service_policy
from manager.state.services.task_condition import slow_start_deadline
from manager.state.tasks.canary import IN_PROGRESS_MESSAGE, is_update_paused, with_canary_state
from manager.state.tasks.slots import (
    awaits_dependencies,
    desired_replicas,
    has_job_mode,
    is_on_lost_node,
    should_task_run,
)
from manager.state.tasks.specs import (
    changes_target_port,
    force_new_version,
    is_same_task_template,
    is_version_outdated,
    task_template_at_version,
    without_placement,
)
from manager.store.base import StoreView
from manager.store.indices import port_key

MIN_WORKING_UPTIME = timedelta(seconds=5)  # the default monitor period, which a successful deploy has passed
PORT_REPORT_DELAY = timedelta(seconds=4)  # uptime after which a worker has reported a task's closed ports


def with_stable_version(view: StoreView, before: Service, after: Service) -> Service:
    """Return the updated service `after` with its rollback target, and the version for tasks that the update has not reached."""
    keeps_target = before.canary_state is not None and before.previous_spec is not None
    after = replace(after, previous_spec=before.previous_spec if keeps_target else before.spec)
    approved_version = _find_approved_version(view, before) if after.spec.canary else None
    after = _with_fallback(view, before, with_canary_state(view, before, after, approved_version))
    return _with_scaled_target(before, after) if keeps_target else after


def _with_scaled_target(before: Service, after: Service) -> Service:
    """A canary can wait for days. A count that changes meanwhile, without a new version, outlasts its rejection."""
    if after.previous_spec is None or after.spec_version != before.spec_version or after.spec.mode == before.spec.mode:
        return after
    return replace(after, previous_spec=replace(after.previous_spec, mode=after.spec.mode))


def with_direct_update(before: Service, after: Service) -> Service:
    """Carry scaling and route changes into the target of an unfinished update's rollback, which would otherwise undo them."""
    target = after.previous_spec
    if target is None or not (is_unproven(before) and is_unproven(after)):
        return after
    if not runtime_policy(after.spec.labels).keeps_direct_changes:
        return after
    return replace(after, previous_spec=carry_direct_update(before.spec, after.spec, target))


def with_restart_fallback(view: StoreView, before: Service, restarted: Service) -> Service:
    """Return a service whose tasks are replaced with an unchanged spec, with the version that it falls back to."""
    restarted = _with_fallback(view, before, restarted)
    if restarted.fallback is None or before.fallback is not None:
        return restarted
    return replace(restarted, previous_spec=before.spec, previous_credentials=before.credentials)


def without_fallback(service: Service) -> Service:
    return replace(service, fallback=None)


def without_earlier_versions(service: Service) -> Service:
    """Return the service without a version to return to, because none of them can run anymore."""
    return replace(service, fallback=None, canary_state=None, previous_spec=None, previous_credentials=b"")


def with_finished_update(service: Service) -> Service:
    """Return the service with its current version as the stable one, unless that is a canary, as in a service without tasks."""
    if service.fallback and service.update_status and service.update_status.state == "rollback_completed":
        service = replace(service, previous_spec=None, previous_credentials=b"")  # it differs only in revoked values
    return service if service.canary_state else without_fallback(service)


def with_restored_version(before: Service, restored: Service, *, can_be_undone: bool) -> Service:
    """Return a rolled back service. With `can_be_undone`, a second rollback returns to the spec of `before`."""
    return replace(
        restored,
        fallback=None,
        restored_ports=before.fallback.open_ports if before.fallback else [],
        previous_spec=before.spec if can_be_undone else None,
        credentials=before.previous_credentials,
        previous_credentials=before.credentials if can_be_undone else b"",
    )


def with_rollback_fallback(before: Service, stable: Service, attempt: Service) -> Service:
    """Return `attempt`, which is the restored service `stable` with newer values, with `stable` as its fallback."""
    version = stable.spec_version.index
    fallback = before.fallback or UpdateFallback(spec_version=version)
    return replace(
        attempt,
        fallback=replace(fallback, spec_version=version),
        previous_spec=stable.spec,
        previous_credentials=stable.credentials,
    )


def is_unproven(service: Service) -> bool:
    """Return whether an earlier version than the current one is the stable one."""
    return service.fallback is not None or service.canary_state is not None


def rollback_spec(service: Service) -> ServiceSpec | None:
    """Return the spec that a rollback restores. A canary's keeps the count, unless that came with the rejected deploy."""
    target = service.previous_spec
    if service.canary_state is None or target is None:
        return target
    is_autoscaled = service.spec.autoscale or target.autoscale
    can_undo_count = runtime_policy(service.spec.labels).keeps_direct_changes and not is_autoscaled
    if can_undo_count and service.canary_state.records_scaling:
        return target  # later scaling has changed it too
    return replace(target, mode=service.spec.mode)


def has_working_task_of(view: StoreView, service: Service, spec: ServiceSpec) -> bool:
    """Return whether a working task runs the service's earlier `spec`, and has not been told to stop."""
    live = filter(should_task_run, view.find(Task, "service", service.id))
    versions = {task.spec_version.index for task in live if _is_working(view, task)}
    templates = (without_placement(task_template_at_version(service, version)) for version in versions)
    return any(is_same_task_template(each, without_placement(spec.task_template)) for each in templates)


def _is_working(view: StoreView, task: Task) -> bool:
    """Return whether the task runs, and is neither unhealthy nor in a crash loop, as it may be with a revoked password."""
    status = task.status
    if status.state is not TaskState.RUNNING or not status.healthy or is_on_lost_node(view, task):
        return False
    uptime = view.now - (status.up_since or status.timestamp)
    return task.consecutive_restarts <= 1 or uptime >= STABLE_UPTIME


def _find_approved_version(view: StoreView, service: Service) -> int | None:
    """Return the version for the tasks outside a new canary. With `shoal up`, it is never one that has yet to start."""
    if service.canary_state:
        return service.canary_state.previous_spec_version
    was_promoted = service.spec.canary is not None and not awaits_dependencies(service)
    if service.fallback and not (was_promoted and _runs_current_version(view, service)):
        return service.fallback.spec_version
    is_unmarked = service_policy(service).tracks_stable_version and not is_marked_stable(view, service)
    if is_unmarked and awaits_dependencies(service):
        released = service.unblocked_generation[0]
        return released if released in service.past_templates else None
    return service.spec_version.index


def _runs_current_version(view: StoreView, service: Service) -> bool:
    running = (task for task in view.find(Task, "service", service.id) if task.status.state is TaskState.RUNNING)
    return any(task.spec_version == service.spec_version for task in running)


def _with_fallback(view: StoreView, before: Service, after: Service) -> Service:
    """Return the updated service `after` with the version that it falls back to, if there is one that works."""
    if not service_policy(after).tracks_stable_version or replaces_despite_failure(after.spec):
        return replace(after, fallback=None)
    if has_job_mode(after) and not (before.spec.schedule and after.spec.schedule):
        return replace(after, fallback=None)  # restoring it would run it again

    if before.fallback and before.fallback.spec_version == after.spec_version.index:
        return replace(after, fallback=None)
    if before.fallback:
        after = replace(after, previous_spec=before.previous_spec)
    elif after.spec_version != before.spec_version and not before.canary_state:
        after = replace(after, fallback=describe_working_version(view, before))
    if after.fallback and after.spec_version != before.spec_version:
        after = replace(after, fallback=replace(after.fallback, since=view.now))
    return _with_update_status(view, before, after) if after.fallback and not has_job_mode(after) else after


def with_inherited_fallback(view: StoreView, created: Service, spec: ServiceSpec, fallback: UpdateFallback) -> Service:
    """Return the new service `created` as an update from `spec`, which admission checks only if a rollback restores it."""
    return replace(
        force_new_version(replace(created, spec=spec)),
        spec=created.spec,
        previous_spec=spec,
        fallback=replace(fallback, spec_version=created.spec_version.index, renamed=True),
        update_status=UpdateStatus(state="updating", started_at=view.now, message=IN_PROGRESS_MESSAGE),
    )


def needs_new_tasks_to_verify(view: StoreView, service: Service, spec: ServiceSpec) -> bool:
    """Return whether `spec` sends a working service's traffic to another port, which must be tried like any new version."""
    if (
        not runtime_policy(spec.labels).guards_updates
        or has_job_mode(service)
        or service.canary_state
        or service.fallback
    ):
        return False
    if replaces_despite_failure(spec):
        return False
    return changes_target_port(service.spec, spec) and describe_working_version(view, service) is not None


def runs_fallback_version(service: Service, task: Task) -> bool:
    return service.fallback is not None and task.spec_version.index == service.fallback.spec_version


def _with_update_status(view: StoreView, before: Service, after: Service) -> Service:
    """Start the update now, so that clients never take the tasks of an earlier failed attempt for its result."""
    assert after.fallback is not None
    if after.update_status or not is_version_outdated(after, after.fallback.spec_version):
        return after
    status = before.update_status
    if after.spec_version == before.spec_version:  # for example, scaling does not restart the update
        return replace(after, update_status=status) if status and status.state == "updating" else after
    status = UpdateStatus(state="updating", started_at=view.now, message=IN_PROGRESS_MESSAGE)
    return replace(after, update_status=status)


def describe_working_version(view: StoreView, service: Service) -> UpdateFallback | None:
    """Return the service's current version, or None unless it has worked and has not exited for good.

    A version that is replaced before a revision could mark it as stable is judged by its tasks so far.
    """
    version = service.spec_version.index
    if service.spec.schedule:
        return UpdateFallback(spec_version=version) if has_passed_dependencies(view, service) else None
    if is_awaited_to_complete(view, service):
        return None  # restoring a migration would run it again
    state = service.update_status.state if service.update_status else ""
    is_asleep = service.spec.autoscale is not None and not desired_replicas(service.spec.mode)
    if state in ("rollback_started", "rollback_paused") or (is_asleep and not is_update_paused(service)):
        return UpdateFallback(spec_version=version)

    tasks = [task for task in view.find(Task, "service", service.id) if has_current_version(service, task)]
    live = [task for task in tasks if should_task_run(task)]
    is_proven = is_marked_stable(view, service) or state == "rollback_completed"
    is_expected_to_run = bool(live) or service.stopped or state == "updating"
    if not is_expected_to_run or not (is_proven or any(_has_worked(view, task) for task in tasks)):
        return None
    return _describe_tasks(view, service, live, is_proven=is_proven)


def _describe_tasks(view: StoreView, service: Service, live: list[Task], *, is_proven: bool) -> UpdateFallback:
    version = service.spec_version.index
    running = [task for task in live if task.status.state is TaskState.RUNNING]
    if is_proven:  # tasks that are still starting say nothing about its health
        running = [task for task in running if not slow_start_deadline(view, service, task)]
    if not running:  # it is being restarted or moved, or a user has stopped it for this update
        return UpdateFallback(spec_version=version)
    is_healthy = any(not task.status.err for task in running)
    oldest = min(running, key=lambda task: task.created_at)
    return UpdateFallback(spec_version=version, healthy=is_healthy, open_ports=_open_ports(view, service, oldest))


def _open_ports(view: StoreView, service: Service, task: Task) -> list[str]:
    """Return the ingress ports on which the task is known to accept connections."""
    if view.now - (task.status.up_since or view.now) < PORT_REPORT_DELAY:
        return []

    closed = task.status.closed_ports.ports if task.status.closed_ports else []
    if len(closed) >= MAX_LISTED_PORTS:
        return []  # the list may be truncated
    ingress = (port for port in service.endpoint.ports if port.publish_mode == "ingress" and port.protocol == "tcp")
    return [port_key(port) for port in ingress if port.target_port not in closed]


def has_current_version(service: Service, task: Task) -> bool:
    return task.spec_version == service.spec_version or not is_version_outdated(service, task.spec_version.index)


def _has_worked(view: StoreView, task: Task) -> bool:
    """Return whether the task stayed up for a while, or is running and not part of a crash loop."""
    status = task.status
    if status.state is not TaskState.RUNNING:
        return status.up_since is not None and status.timestamp - status.up_since >= MIN_WORKING_UPTIME
    return task.consecutive_restarts <= 1 or view.now - (status.up_since or EPOCH) >= MIN_WORKING_UPTIME
