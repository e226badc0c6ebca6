"""Turns a planned deploy into one that starts no service, as `docker compose create` does."""

from __future__ import annotations

from collections.abc import Callable
from itertools import filterfalse

from msgspec.structs import replace

from common.model import Service, Task, TaskState
from common.model.service import STOPPED_AS_FINISHED
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.services.rerun import finished_tasks
from manager.state.services.rerun_decision import RunState
from manager.state.services.rerun_facts import read_run_state
from manager.state.tasks.held_containers import find_held_containers, renew_holds
from manager.store.base import Change, PutObject, StoreView
from manager.store.indices import slot_key

ServicePredicate = Callable[[StoreView, str], bool]  # takes the service's ID


def without_starting_services(
    view: StoreView, planned: PlannedDeploy, is_held: ServicePredicate | None = None
) -> PlannedDeploy:
    """Store new, stopped and exited services as stopped, or else those that `is_held` selects. Others are updated as planned."""
    is_held = is_held or _is_inactive
    stopped_names = set()
    changes: list[Change] = []
    for change in planned.changes:
        subject = change.object
        if not isinstance(change, PutObject):
            changes.append(change)
        elif isinstance(subject, Service) and is_held(view, subject.id):
            stopped_names.add(subject.spec.name)
            changes.append(PutObject(replace(subject, stopped=True, stop_cause=_find_stop_cause(view, subject))))
        elif not _is_rerun(view, subject, is_held):
            changes.append(change)

    steps = [
        _without_start(step) if step.kind == "service" and step.name in stopped_names else step
        for step in planned.plan.steps
    ]
    changed = any(step.action != "keep" or step.restarts for step in steps)
    return planned._replace(plan=replace(planned.plan, steps=steps, changed=changed, no_start=True), changes=changes)


def without_ending_holds(view: StoreView, planned: PlannedDeploy) -> PlannedDeploy:
    """Keep held containers stopped, even if the other tasks of their service are replaced."""
    held_slots: set[str] = set()
    holds: list[Change] = []
    for change in planned.changes:
        after = change.object
        if isinstance(after, Service) and (before := view.get(Service, after.id)):
            held_slots.update(map(slot_key, find_held_containers(view, before)))
            holds += renew_holds(view, before, after)

    def is_in_held_slot(change: Change) -> bool:
        return isinstance(change.object, Task) and slot_key(change.object) in held_slots

    return planned._replace(changes=[*filterfalse(is_in_held_slot, planned.changes), *holds])


def _find_stop_cause(view: StoreView, planned: Service) -> str:
    """A new version would hide that the service has finished, and a new revision that a rollback has skipped it."""
    service = view.get(Service, planned.id)
    if service is None:
        return ""
    if service.stop_cause or planned.stopped:  # the plan records the jobs that it skips
        return service.stop_cause
    return STOPPED_AS_FINISHED if read_run_state(view, service) in (RunState.FINISHED, RunState.FAILED) else ""


def _is_inactive(view: StoreView, service_id: str) -> bool:
    service = view.get(Service, service_id)
    if service is None or service.stopped:
        return True
    tasks = view.find(Task, "service", service_id)
    return bool(finished_tasks(view, service)) and all(task.status.state.terminal for task in tasks)


def _is_rerun(view: StoreView, subject: object, is_held: ServicePredicate) -> bool:
    """Return whether the object is a task that the deploy writes to run an inactive service again."""
    if not isinstance(subject, Task) or subject.desired_state is TaskState.REMOVE:
        return False
    return is_held(view, subject.service_id)


def _without_start(step: DeployPlanStep) -> DeployPlanStep:
    fields = [field for field in step.fields if field.name != "state"]
    display_fields = [field for field in step.display_fields if field.name != "state"]
    action = "keep" if step.action == "update" and not fields else step.action
    return replace(step, action=action, fields=fields, display_fields=display_fields, restarts=0)
