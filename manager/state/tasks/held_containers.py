"""Finds the containers of `shoal up` services that `docker stop` holds.

The worker reports such an exit as STOPPED_BY_USER, which no restart policy covers, so the slot stays empty for as long as that task is
its newest. Once all slots are held, the restart loop marks the service as stopped. manager/stacks/services/rerun.py ends a hold.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Service, Task
from manager.state.tasks.slots import desired_replicas, has_desired_version, should_task_run, slot_order
from manager.state.tasks.specs import is_replaced_version, task_spec
from manager.store.base import PutObject, StoreView
from manager.store.indices import is_stopped_by_user, slot_key


def is_container_held(view: StoreView, task: Task) -> bool:
    service = view.get(Service, task.service_id) if is_stopped_by_user(task) else None
    if service is None or not (service.stopped or has_desired_version(service, task)):
        return False
    others = (other for other in view.find(Task, "slot", slot_key(task)) if other.id != task.id)
    return not any(should_task_run(other) or slot_order(other) > slot_order(task) for other in others)


def find_held_containers(view: StoreView, service: Service) -> list[Task]:
    """Return their tasks by slot. Those of a stopped service have no valid version, so the index of phases lacks them."""
    if service.stopped:
        tasks = [*view.find(Task, "service", service.id)]
    else:
        versions = {service.spec_version.index, *service.past_templates}
        tasks = [task for version in versions for task in view.find(Task, "phase", f"{service.id}.{version}.stopped")]
    return sorted((task for task in tasks if is_container_held(view, task)), key=lambda task: task.slot)


def with_renewed_hold(view: StoreView, service: Service, task: Task) -> Task:
    """Return the task with the service's current version, so that it keeps its slot empty until that version is replaced."""
    return replace(task, spec=task_spec(view, task), spec_version=service.spec_version)


def renew_holds(view: StoreView, before: Service, after: Service) -> list[PutObject]:
    """Return the changes that keep the containers of `before` held in the updated service. A stopped one needs none."""
    if after.stopped or (after.spec_version == before.spec_version and not before.stopped):
        return []
    return [PutObject(with_renewed_hold(view, after, task)) for task in find_held_containers(view, before)]


def keep_holds_unless_replaced(view: StoreView, before: Service, after: Service) -> tuple[Service, list[PutObject]]:
    """Return the updated service and the changes to its tasks, so that an update that replaces no task starts no held container."""
    if is_replaced_version(after, before.spec_version.index):
        return after, []

    held = find_held_containers(view, before)
    if held and len(held) >= (desired_replicas(after.spec.mode) or 0):
        after = replace(after, stopped=before.stopped, stop_cause=before.stop_cause)
    return after, renew_holds(view, before, after)
