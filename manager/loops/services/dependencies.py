"""Unblocks a service's new tasks once its `depends_on` conditions are met.

Blocked tasks already exist, with desired state READY. The restart loop starts them, and the updater replaces older tasks.

If a dependency has `restart` set, updating the dependency also restarts the dependent service. If a dependency is rolled back, is removed
or has failed for good, the update that waits for it is rolled back too, unless it has another failure action. So is the update of a
service that shares the namespace of a failed one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import EPOCH, Service, Task
from common.model.service import Dependency
from common.specs.project_mounts import project_volume_images
from manager.loops.base import Requeue
from manager.loops.services.failed_owners import describe_owner_failure, find_owner_deadline
from manager.loops.updates.rollback import JOB_KEPT_VERSION, UpdateFailure, roll_back_service
from manager.state.services.dependencies import (
    first_unmet_dependency,
    has_failed_condition,
    has_failed_for_good,
    is_rollout_settled,
    resolve_dependency,
    was_removed_directly,
)
from manager.state.services.health import assess_health
from manager.state.services.job_releases import has_passed_dependencies
from manager.state.services.policy import service_policy
from manager.state.services.rerun_facts import is_rerun_prevented
from manager.state.tasks.runs import active_job_runs
from manager.state.tasks.sidecars import list_other_members, list_sharers
from manager.state.tasks.slots import (
    NOT_UNBLOCKED,
    awaits_dependencies,
    current_generation,
    has_job_mode,
    timedelta_from_ns,
)
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.validation.admission import admit_forced_restart


class ServiceDependencyLoop:
    """The key "service:<id>" reconciles that service.

    Two keys reconcile a service's dependents: "name:<full name>" after the service changed, and "tasks:<id>" after one of its tasks
    changed.
    """

    name = "dependencies"
    serial = False
    kinds = (Service, Task)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (f"tasks:{subject.service_id}",)
        return (f"service:{subject.id}", f"name:{subject.spec.name.lower()}") if isinstance(subject, Service) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [f"service:{service.id}" for service in view.all(Service) if service.spec.depends_on]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "service":
            service = view.get(Service, id)
            return _reconcile_services(view, [service]) if service else []
        if kind == "name":
            return _reconcile_services(view, view.find(Service, "depends_on", id))
        dependency = view.get(Service, id)
        return _reconcile_services(view, _list_waiting_services(view, dependency)) if dependency else []


def _list_waiting_services(view: StoreView, dependency: Service) -> list[Service]:
    """Return the services that the tasks of `dependency` can unblock or roll back."""
    dependents = view.find(Service, "depends_on", dependency.spec.name.lower())
    waiting = {each.id: each for each in dependents if awaits_dependencies(each)}
    if list_sharers(view, dependency):
        waiting |= {each.id: each for each in list_other_members(view, dependency) if each.fallback}
    return [*waiting.values()]


def _reconcile_services(view: StoreView, services: Iterable[Service]) -> list[Change | Requeue]:
    """Write each object once. A rollback also changes the stack, and the services that share its project files."""
    results: list[Change | Requeue] = []
    written: set[str] = set()
    for service in services:
        changes = [*_reconcile_service(view, service)]
        ids = {change.object.id for change in changes}
        if written.isdisjoint(ids):
            written |= ids
            results += changes
        else:
            results.append(Requeue(f"service:{service.id}", view.now))
        if not changes and (deadline := find_owner_deadline(view, service)):
            results.append(Requeue(f"service:{service.id}", deadline))
    return results


def _reconcile_service(view: StoreView, service: Service) -> Iterator[Change]:
    if service.pending_delete or not service.spec.depends_on:
        return
    generations, status = _dependency_generations(view, service), service.update_status
    if rollback := _roll_back_with_owner(view, service):
        yield from rollback
    elif not awaits_dependencies(service):
        changed = any(
            service.dependency_generations.get(name, current) != current for name, current in generations.items()
        )
        if changed and is_rerun_prevented(view, service):
            yield PutObject(replace(service, dependency_generations=service.dependency_generations | generations))
        elif changed and not has_job_mode(service) and (status is None or status.completed_at is not None):
            yield PutObject(admit_forced_restart(view, service))
        elif generations.keys() - service.dependency_generations.keys():
            yield PutObject(replace(service, dependency_generations=service.dependency_generations | generations))
    elif rollback := _roll_back_with_dependency(view, service):
        yield from rollback
    elif first_unmet_dependency(view, service) is None:
        if status is not None and status.completed_at is None and not _has_held_trial_task(view, service):
            status = replace(status, started_at=view.now)
        yield PutObject(
            replace(
                service,
                unblocked_generation=current_generation(service),
                dependency_generations=generations,
                update_status=status,
            )
        )


def _has_held_trial_task(view: StoreView, service: Service) -> bool:
    """Return whether the update has already created a task, which would not count toward it if its start time moved."""
    return service.fallback is not None and next(tasks_in_phase(view, service, "pending"), None) is not None


def _roll_back_with_owner(view: StoreView, service: Service) -> list[Change]:
    if message := describe_owner_failure(view, service):
        with suppress(ShoalError):  # the update then continues, and reports the owner that it waits for
            return roll_back_service(view, service, UpdateFailure(message)).changes
    return []


def _roll_back_with_dependency(view: StoreView, service: Service) -> list[Change]:
    """Return the rollback of an update that waits for a required dependency in vain.

    It keeps no new values: the service has not run with them, and they may be why the dependency failed.
    """
    if service.stopped or not service.fallback or service_policy(service).update.failure_action != "rollback":
        return []
    for dependency in service.spec.depends_on:
        if dependency.required and (outcome := _describe_dependency_failure(view, service, dependency)):
            result = JOB_KEPT_VERSION if service.spec.schedule else "update rolled back"
            message = f"{result} because its dependency {dependency.service} {outcome}"
            with suppress(ShoalError):  # the update then continues, and reports its own result
                return roll_back_service(view, service, UpdateFailure(message)).changes
    return []


def _describe_dependency_failure(view: StoreView, service: Service, dependency: Dependency) -> str:
    """Return what became of the dependency, or "" if the service keeps waiting for it."""
    if was_removed_directly(view, service, dependency):
        return "was removed: `shoal up` creates it again"
    target = resolve_dependency(view, service, dependency)
    if target is None or service.fallback is None:
        return ""
    if service.spec.schedule:
        return _describe_job_dependency_failure(view, service, target, dependency.condition)
    if service.update_status is None:
        return ""
    if _was_rolled_back_since(target, service.update_status.started_at):
        return "was rolled back"

    # Retries of the dependency are awaited only while the stable version can serve.
    is_displaced = dependency.condition == "completed" and _displaces_stable_version(view, target, service)
    has_failed = has_failed_condition if service.fallback.renamed or is_displaced else has_failed_for_good
    return "failed" if has_failed(view, target, dependency.condition) else ""


def _describe_job_dependency_failure(view: StoreView, job: Service, target: Service, condition: str) -> str:
    """A scheduled job awaits the retries of a dependency only until a run is due, because its next runs would be skipped."""
    if job.fallback is None or target.spec.schedule or has_passed_dependencies(view, job):
        return ""
    if _was_rolled_back_since(target, job.fallback.since):
        return "was rolled back"
    if active_job_runs(job):
        has_failed = has_failed_condition(view, target, condition) or assess_health(view, target).dependency_failed
    else:
        has_failed = has_failed_for_good(view, target, condition)
    return "failed" if has_failed else ""


def _was_rolled_back_since(service: Service, since: datetime | None) -> bool:
    status = service.update_status
    if status is None or not status.state.startswith("rollback"):
        return False
    return (status.started_at or EPOCH) >= (since or EPOCH)


def _displaces_stable_version(view: StoreView, migration: Service, service: Service) -> bool:
    """Return whether the service's stable version was stopped before the migration, or has had its files replaced by it.

    After a stop, the migration may only be waiting for its database to start, so it is retried for the service's ready timeout.
    """
    if service.unblocked_generation == NOT_UNBLOCKED:
        timeout = timedelta_from_ns(service_policy(service).ready_timeout)
        return any(view.now - task.created_at >= timeout for task in tasks_in_phase(view, service, "pending"))
    stable = project_volume_images(service.previous_spec.task_template if service.previous_spec else None)
    delivered = project_volume_images(migration.spec.task_template)
    return any(delivered.get(volume, image) != image for volume, image in stable.items())


def _dependency_generations(view: StoreView, service: Service) -> dict[str, tuple[int, int]]:
    """Return the (spec version, job iteration) of each dependency that has `restart` set and whose update has finished."""
    pairs = ((d.service, resolve_dependency(view, service, d)) for d in service.spec.depends_on if d.restart)
    return {name: current_generation(dep) for name, dep in pairs if dep is not None and is_rollout_settled(dep)}
