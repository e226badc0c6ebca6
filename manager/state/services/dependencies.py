"""Evaluates `depends_on`: tasks of a new version wait until other services are started, healthy or completed.

manager/state/services/health.py explains the wait to users.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice, takewhile

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.compose.sidecars import list_group_owner_names
from common.model import Service, ServiceSpec, Task, TaskState
from common.model.service import Dependency
from common.reasons import PORT_WAITS, UNHEALTHY_REASONS, Reason
from common.specs.graph import shortest_path
from manager.state.progress_lookup import (
    find_service_stack,
    is_marked_stable,
    is_skipped_migration,
    is_stopped_after_completion,
)
from manager.state.services.job_releases import has_passed_dependencies
from manager.state.services.policy import replaces_despite_failure, service_policy
from manager.state.tasks.canary import awaits_approval, is_canary_awaiting_promotion, is_update_paused
from manager.state.tasks.runs import awaits_first_run, has_completed_during_current_run
from manager.state.tasks.silent_tasks import find_silent_tasks
from manager.state.tasks.slots import awaits_dependencies, desired_replicas, has_job_mode
from manager.state.tasks.task_counts import (
    count_service_tasks,
    follows_early_completion,
    keeps_failing,
    permanently_finished_tasks,
    tasks_in_phase,
)
from manager.store.base import StoreView
from manager.store.indices import qualify_service_name

_MAX_CYCLE_SEARCH = 100  # services visited in a search for a cycle
UPDATING_STATES = ("updating", "rollback_started")


def resolve_dependency(view: StoreView, service: Service, dependency: Dependency) -> Service | None:
    """Return the service that `dependency` refers to, unless it is missing or being deleted."""
    name = qualify_service_name(service.spec, dependency.service)
    return next((target for target in view.find(Service, "name", name) if not target.pending_delete), None)


def list_running_dependencies(view: StoreView, service: Service) -> Iterator[tuple[Dependency, Service]]:
    """Yield the dependencies that have to run, including those of the jobs that the service depends on.

    The dependencies of an optional job are optional too.
    """
    visited = {(service.id, True)}
    dependents = [(service, True)]
    while dependents:
        dependent, is_dependent_required = dependents.pop()
        for dependency in dependent.spec.depends_on:
            target = resolve_dependency(view, dependent, dependency)
            if target is None:
                continue
            is_required = is_dependent_required and dependency.required
            if dependency.condition != "completed":
                yield replace(dependency, required=is_required), target
            elif (target.id, is_required) not in visited:
                visited.add((target.id, is_required))
                dependents.append((target, is_required))


def list_healthy_owners(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the sidecar's owners whose health it depends on. Its node waits for that again whenever they restart."""
    owners = list_group_owner_names(spec)
    if not owners:
        return ()
    awaited = {qualify_service_name(spec, each.service) for each in spec.depends_on if each.condition == "healthy"}
    return tuple(name for name in owners if name in awaited)


def is_awaited_to_complete(view: StoreView, service: Service) -> bool:
    return any(_list_completion_waits(view, service))


def _list_completion_waits(view: StoreView, service: Service) -> Iterator[tuple[Service, Dependency]]:
    """Yield each service that depends on the completion of `service`, with that dependency."""
    for dependent in view.find(Service, "depends_on", service.spec.name.lower()):
        for dependency in dependent.spec.depends_on:
            target = resolve_dependency(view, dependent, dependency) if dependency.condition == "completed" else None
            if target is not None and target.id == service.id:
                yield dependent, dependency


def first_unmet_dependency(view: StoreView, service: Service) -> Dependency | None:
    """Return a dependency that the service waits for. An optional one is skipped if it is missing, stopped or has failed."""
    for dependency in service.spec.depends_on:
        target = resolve_dependency(view, service, dependency)
        if target and _is_condition_met(view, target, dependency.condition):
            continue
        if target and _may_await_sharer(view, target, service, dependency.condition):
            continue
        if target and dependency.condition == "completed" and is_stopped_after_completion(view, target):
            continue  # as in Compose, stopping a container that has exited changes nothing
        if _is_required(view, service, dependency, target):
            return dependency
        if target and not target.stopped and not has_failed_condition(view, target, dependency.condition):
            return dependency
    return None


def _may_await_sharer(view: StoreView, owner: Service, sharer: Service, condition: str) -> bool:
    """Return whether the owner's new task meets the condition, and may need the sharer to open a port or to pass its health check."""
    if owner.spec.name not in list_group_owner_names(sharer.spec):
        return False
    starting = tasks_in_phase(view, owner, "starting")
    return any(condition == "started" or task.status.reason in PORT_WAITS for task in starting)


def is_blocked_by_stopped(view: StoreView, service: Service, dependency: Dependency, target: Service) -> bool:
    """Return whether the service's new tasks would wait for as long as `target` stays stopped."""
    if _is_condition_met(view, target, dependency.condition):
        return False
    if dependency.condition == "completed" and is_stopped_after_completion(view, target):
        return False
    return _is_required(view, service, dependency, target)


def find_stopped_dependency(view: StoreView, service: Service) -> Service | None:
    """Return a stopped service that a new version of `service` would wait for, directly or through other waiting services.

    That includes a migration that has completed, because the same change can give it a new version too.
    """
    visited = {service.id}
    waiting = [service]
    while waiting:
        dependent = waiting.pop()
        for dependency in dependent.spec.depends_on:
            target = resolve_dependency(view, dependent, dependency)
            if target is None or not dependency.required or _is_condition_met(view, target, dependency.condition):
                continue
            if target.stopped:
                return target
            if target.id not in visited and awaits_dependencies(target):
                visited.add(target.id)
                waiting.append(target)
    return None


def _is_required(view: StoreView, service: Service, dependency: Dependency, target: Service | None) -> bool:
    """Return whether to wait even if that looks hopeless. In production, a later migration or removal never blocks a stable version."""
    if not dependency.required:
        return False
    if target is not None and dependency.condition != "completed":
        return True
    if target is not None and runtime_policy(service.spec.labels).requires_migrations:
        return True
    if not service_policy(service).tracks_stable_version:
        return True
    if target is None and _has_left_stack(view, service, dependency):
        return False
    if service.spec.schedule:  # a scheduled dependency is no migration, but an earlier step of each run
        return bool(target and target.spec.schedule) or not has_passed_dependencies(view, service)
    return not is_marked_stable(view, service)


def _has_left_stack(view: StoreView, service: Service, dependency: Dependency) -> bool:
    """Return whether the current revision lacks the dependency, which the spec of a rolled back service can still name."""
    stack = find_service_stack(view, service)
    if stack is None or not stack.revisions:
        return False
    return dependency.service not in stack.current_revision.project.get("services", {})


def was_removed_directly(view: StoreView, service: Service, dependency: Dependency) -> bool:
    """Return whether the current revision has deployed the dependency, and it no longer exists."""
    stack = find_service_stack(view, service)
    if stack is None or resolve_dependency(view, service, dependency):
        return False
    return dependency.service in stack.current_revision.project.get("services", {})


def has_failed_for_good(view: StoreView, service: Service, condition: str) -> bool:
    """Return whether the service has failed `condition`, and no restart will change that."""
    has_ended = next(permanently_finished_tasks(view, service, "failed"), None) is not None
    return has_ended and has_failed_condition(view, service, condition)


def has_failed_condition(view: StoreView, service: Service, condition: str) -> bool:
    """Return whether there is no point in waiting for a service that does not satisfy `condition` yet."""
    if is_update_paused(service) and not awaits_approval(service):
        return True
    if is_replacing_tasks(service):
        return False  # the update decides, and gives a slow task time
    if any(keeps_failing(service, task) for task in islice(tasks_in_phase(view, service, "delayed"), 1)):
        return True
    failed = permanently_finished_tasks(view, service, "failed")
    if condition == "started":
        return not all(map(_had_started, failed))
    if next(failed, None):
        return True
    return condition == "healthy" and (
        any(task.status.reason in UNHEALTHY_REASONS for task in tasks_in_phase(view, service, "unhealthy"))
        or (not has_job_mode(service) and next(permanently_finished_tasks(view, service, "complete"), None) is not None)
    )


def find_dependency_cycle(view: StoreView, spec: ServiceSpec) -> list[str]:
    """Return the dependency cycle through this service, with its own name last, or an empty list.

    The API accepts cycles, because a cycle can exist briefly while the services of a stack are updated in sequence.
    """

    def dependencies_of(name: str) -> list[str]:
        matches = (service.spec for service in view.find(Service, "name", name))
        return [qualify_service_name(other, dep.service).lower() for other in matches for dep in other.depends_on]

    start = spec.name.lower()
    matches = shortest_path(dependencies_of(start), start, dependencies_of, _MAX_CYCLE_SEARCH)
    return [service.spec.name for name in matches for service in view.find(Service, "name", name)]


def is_update_in_progress(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state in UPDATING_STATES


def is_replacing_tasks(service: Service) -> bool:
    return is_update_in_progress(service) and not awaits_dependencies(service)


def is_rollout_settled(service: Service) -> bool:
    """Return whether the service is not waiting for dependencies, updating or awaiting approval."""
    return not awaits_dependencies(service) and not is_update_in_progress(service) and not awaits_approval(service)


def has_service_started(view: StoreView, service: Service) -> bool:
    """Return whether all containers have started, regardless of their current state. Tasks held back by a canary are ignored.

    A migration that a running service requires must complete instead, because no new task of that service waits for it.
    """
    if _awaits_updater(view, service):
        return False
    condition = "completed" if _is_required_by_running_service(view, service) else "started"
    return is_canary_awaiting_promotion(service) or _is_condition_met(view, service, condition)


def _awaits_updater(view: StoreView, service: Service) -> bool:
    """Return whether an update has no status yet. Admission sets one only if there is a version to fall back to."""
    if service.update_status is not None or not replaces_despite_failure(service.spec):
        return False
    return count_service_tasks(view, service).outdated > 0


def _is_required_by_running_service(view: StoreView, migration: Service) -> bool:
    if not runtime_policy(migration.spec.labels).requires_migrations:
        return False
    return any(
        dependency.required and not dependent.stopped and not awaits_dependencies(dependent)
        for dependent, dependency in _list_completion_waits(view, migration)
    )


def _is_condition_met(view: StoreView, service: Service, condition: str) -> bool:
    """Return whether the service satisfies `condition`. Assumes that the task loops have already run (see manager/loops/all.py)."""
    if condition == "completed" and has_completed_during_current_run(service):
        return True
    if is_skipped_migration(view, service):
        return True
    if service.stopped or not is_rollout_settled(service):
        return False
    # Counting is the expensive part, and this function runs for every service in a dependency chain.
    counts, slots = count_service_tasks(view, service), desired_replicas(service.spec.mode) or 0
    rerunning = _count_rerunning_slots(view, service) if counts.pending and condition == "started" else 0
    if counts.pending > rerunning:
        return False
    if awaits_first_run(service):
        return condition != "completed"
    if condition == "healthy":
        return not counts.starting and counts.healthy >= slots
    if condition == "completed":
        return not counts.starting and not counts.running and counts.done >= counts.desired
    if counts.starting and find_post_start_task(view, service):
        return False
    missing = slots - counts.running - counts.starting - counts.done - rerunning
    return missing <= 0 or sum(map(_had_started, permanently_finished_tasks(view, service, "failed"))) >= missing


def find_post_start_task(view: StoreView, service: Service) -> Task | None:
    """Return a task whose post_start hooks have not finished. As in Compose, it has not started until then."""
    container = service.spec.task_template.container_spec
    if container is None or not container.post_start:
        return None
    silent = {task.id for task in find_silent_tasks(view, service)}
    starting = (task for task in tasks_in_phase(view, service, "starting") if task.id not in silent)
    return next((task for task in starting if task.status.reason == Reason.POST_START), None)


def _count_rerunning_slots(view: StoreView, service: Service) -> int:
    """Count the slots that wait out the backoff after an exit with 0. They have started, as a restarting container has in Compose."""
    delayed = takewhile(follows_early_completion, tasks_in_phase(view, service, "delayed"))
    return sum(task.status.state.order < TaskState.STARTING.order for task in delayed)


def _had_started(task: Task) -> bool:
    """Return whether the task's process ran. An exit before the first health check skips RUNNING but leaves an exit code."""
    container = task.status.container_status
    return task.status.up_since is not None or (container is not None and container.exit_code != 0)
