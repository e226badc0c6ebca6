"""Adapts the deploy of an earlier revision to a rollback, which runs no migration and waits for none.

An old migration tool usually rejects a newer schema. Its definition is therefore restored, but as a stopped service.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from common.model import Revision, Service, ServiceSpec, Stack
from common.model.feature_gates import DEPLOY_PROGRESS
from common.model.stack import REACHED_STATES, STABLE
from common.revision_notes import ROLLBACK_NOTE_PREFIX
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.spec_diff import FieldChange
from manager.state.progress_lookup import is_migration, is_skipped_migration
from manager.state.services.dependencies import resolve_dependency
from manager.state.services.health import HEALTHY, assess_health
from manager.state.tasks.slots import without_dependency_wait
from manager.store.base import Change, PutObject, StoreView
from manager.validation.version_skew import find_outdated_manager

_NOT_RUN = FieldChange(name="state", old="", new="stopped, because a rollback runs no migration")


def describe_undone_rollback(stack: Stack, target: int) -> list[str]:
    """Return a note if a rollback has replaced revision `target`, so that returning to it undoes that rollback."""
    successor = next((revision for revision in stack.revisions if revision.number == target + 1), None)
    if successor is None or not successor.note.startswith(ROLLBACK_NOTE_PREFIX):
        return []
    name = stack.spec.name
    return [
        f"This returns to revision {target}, which was just rolled back. To go further back, choose a revision from "
        f"`shoal stack history {name}`, and run `shoal rollback --to REVISION {name}`."
    ]


def find_migrations(revision: Revision, specs: Mapping[str, ServiceSpec]) -> set[str]:
    """Return the keys of the revision's services that run once per deploy."""
    keys = {key for key, progress in revision.progress.items() if is_migration(progress)}
    for key, spec in specs.items():
        keys.update(dependency.service for dependency in spec.depends_on if dependency.condition == "completed")
        if spec.mode.replicated_job or spec.mode.global_job:
            keys.add(key)
    for spec in specs.values():
        keys.difference_update(each.service for each in spec.depends_on if each.condition == "healthy")  # a server
    return {key for key in keys if key in specs and not specs[key].schedule}


def find_directly_updated_services(view: StoreView, stack: Stack) -> set[str]:
    """Return the names of the services that have a newer version than the current revision's, if that succeeded and was not rejected."""
    records = stack.current_revision.progress.values()
    if any(each.state not in REACHED_STATES for each in records):
        return set()
    names = set()
    for record in records:
        service = view.get(Service, record.service_id)
        if service and record.state == STABLE and service.spec_version.index != record.spec_version:
            names.add(service.spec.name)
    return names


def find_skipped_migrations(view: StoreView, specs: Mapping[str, ServiceSpec]) -> set[str]:
    existing = ((key, service) for key, spec in specs.items() for service in view.find(Service, "name", spec.name))
    return {key for key, service in existing if is_skipped_migration(view, service)}


def without_running(view: StoreView, plan: ObjectDeployPlan, existing: Service | None) -> ObjectDeployPlan:
    """Return a migration's plan with the service stopped, unless it is unchanged and has completed."""
    step = replace(plan.step, restarts=0, restart_causes=[])
    if existing and step.action == "keep" and (existing.stopped or _has_completed(view, existing)):
        return ObjectDeployPlan(step, plan.changes)

    planned = (change.object for change in plan.changes if isinstance(change.object, Service))
    service = next(planned, existing)
    assert service is not None
    return ObjectDeployPlan(_describe_stop(step), (PutObject(replace(service, stopped=True)),))


def _has_completed(view: StoreView, service: Service) -> bool:
    health = assess_health(view, service)
    return health.state == HEALTHY and not health.running


def _describe_stop(step: DeployPlanStep) -> DeployPlanStep:
    fields = [field for field in step.fields if field.name != "state"]
    shown = [field for field in step.display_fields if field.name != "state"]
    action = "update" if step.action == "keep" else step.action
    return replace(step, action=action, fields=[*fields, _NOT_RUN], display_fields=[*shown, _NOT_RUN])


def release_restored_services(planned: StoreView, changes: Collection[Change]) -> list[Change]:
    """Let each restored service start immediately, unless the rollback also restarts one of its dependencies."""
    services = [change.object for change in changes if isinstance(change, PutObject)]
    restored = {service.id: service for service in services if isinstance(service, Service) and not service.stopped}
    would_await_migrations = find_outdated_manager(planned, DEPLOY_PROGRESS)

    released: dict[str, Change] = {}
    for service in restored.values():
        dependencies = filter(None, (resolve_dependency(planned, service, each) for each in service.spec.depends_on))
        if would_await_migrations or not any(dependency.id in restored for dependency in dependencies):
            released[service.id] = PutObject(without_dependency_wait(service))
    return [released.get(change.object.id, change) for change in changes]
