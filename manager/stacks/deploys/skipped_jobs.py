"""Keeps a deploy from running jobs: a rollback's migrations, and those that manager/state/services/rerun_decision.py skips.

They get their new definitions as stopped services. The revision records them as skipped, so no service waits for them.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Service, Stack
from common.model.service import STOPPED_AS_FINISHED
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.spec_diff import FieldChange
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_stack
from manager.stacks.selection.projects import read_projects
from manager.state.services.health import HEALTHY, assess_health
from manager.state.services.rerun_decision import RerunRequest, SkipReason
from manager.state.services.rerun_facts import decide_reruns
from manager.state.vault import Vault
from manager.store.base import PutObject, StoreView

_NOT_MIGRATED = FieldChange(name="state", old="", new="stopped, because a rollback runs no migration")
_NOT_RERUN = FieldChange(name="state", old="", new="stopped, so that it does not run again")


def find_jobs_to_skip(
    view: StoreView, prepared: PreparedDeployment, vault: Vault, *, has_files: bool, starts_stopped: bool
) -> dict[str, SkipReason]:
    """With `has_files`, the services of `prepared` are those that the command names or enables, and their dependencies."""
    covered = frozenset(prepared.services)
    if has_files:
        return decide_reruns(view, prepared.name, RerunRequest(covered, enabled=covered, is_deploy=True), ())

    if not starts_stopped:
        stopped = {service.spec.name for service in view.find(Service, "stack", prepared.name) if service.stopped}
        covered = frozenset(key for key, spec in prepared.services.items() if spec.name not in stopped)
    stack = find_stack(view, prepared.name)
    skipped = decide_reruns(view, prepared.name, RerunRequest(covered, is_deploy=True), read_projects(stack, vault))
    removed = _find_removed_jobs(view, stack, prepared) if stack else []
    return skipped | dict.fromkeys(removed, SkipReason.NOT_ENABLED)


def _find_removed_jobs(view: StoreView, stack: Stack, prepared: PreparedDeployment) -> list[str]:
    """Return the jobs that had ended when they were removed, and that no enabled service needs."""
    specs = prepared.services
    enabled = (specs[key] for key in stack.enabled_services or () if key in specs)
    needed = {dependency.service for spec in enabled for dependency in spec.depends_on if dependency.required}
    ended = (key for key in stack.ended_jobs if key in specs and key not in needed)
    return [key for key in ended if not view.find(Service, "name", specs[key].name)]


def without_rerun(view: StoreView, plan: ObjectDeployPlan, existing: Service | None) -> ObjectDeployPlan:
    """Return the plan of a job that `find_jobs_to_skip` has returned."""
    cause = existing.stop_cause if existing else ""
    return _without_running(view, plan, existing, _NOT_RERUN, cause or STOPPED_AS_FINISHED)


def without_migration(view: StoreView, plan: ObjectDeployPlan, existing: Service | None) -> ObjectDeployPlan:
    """Return the plan of a migration that a rollback skips. Without a stop cause, `start` runs it only if it is named alone."""
    return _without_running(view, plan, existing, _NOT_MIGRATED, "")


def _without_running(
    view: StoreView, plan: ObjectDeployPlan, existing: Service | None, state: FieldChange, cause: str
) -> ObjectDeployPlan:
    """Return the plan with the service stopped, unless it is unchanged and has completed."""
    step = replace(plan.step, restarts=0, restart_causes=[])
    planned = (change.object for change in plan.changes if isinstance(change.object, Service))
    service = next(planned, existing)
    assert service is not None

    is_unchanged = step.action == "keep"
    if is_unchanged and not service.stopped and _has_completed(view, existing or service):
        return ObjectDeployPlan(step, plan.changes)
    if not (is_unchanged and service.stopped):
        step = _describe_stop(step, state)
    stopped = replace(service, stopped=True, stop_cause=cause)
    return ObjectDeployPlan(step, () if stopped == existing else (PutObject(stopped),))


def _has_completed(view: StoreView, service: Service) -> bool:
    health = assess_health(view, service)
    return health.state == HEALTHY and not health.running


def _describe_stop(step: DeployPlanStep, state: FieldChange) -> DeployPlanStep:
    fields = [field for field in step.fields if field.name != "state"]
    shown = [field for field in step.display_fields if field.name != "state"]
    action = "update" if step.action == "keep" else step.action
    return replace(step, action=action, fields=[*fields, state], display_fields=[*shown, state])
