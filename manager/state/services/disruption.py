"""Limits disruption for `one_by_one` services, whose replicas depend on each other as the members of a database do.

A healthy replica is not stopped for an update, a node drain or a volume move while another replica is unhealthy.
"""

from __future__ import annotations

from common.model import Node, Service, Task, TaskState
from manager.state.lookup import node_name
from manager.state.services.dependencies import UPDATING_STATES
from manager.state.tasks.slots import (
    can_keep_tasks,
    group_by_slot,
    is_on_lost_node,
    is_slot_finished,
    is_waiting_for_node,
    should_task_run,
)
from manager.state.tasks.specs import is_version_outdated
from manager.store.base import StoreView


def is_running_healthy(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.status.healthy and not is_waiting_for_node(task)


def is_confirmed_healthy(task: Task) -> bool:
    """Return whether other replicas can rely on the task. A node that has only just returned may still report its exit."""
    return is_running_healthy(task) and not task.waited_for_node


def find_unhealthy_sibling_task(view: StoreView, service: Service, slot: int) -> Task | None:
    """Return the newest task of an unhealthy replica in another slot, or None if the replica in `slot` may be stopped."""
    if not service.spec.one_by_one:
        return None
    tasks = (task for task in view.find(Task, "service", service.id) if task.desired_state is not TaskState.REMOVE)
    others = (group for group in group_by_slot(tasks).values() if group[0].slot != slot)
    return next((group[-1] for group in others if not _is_slot_healthy(view, service, group)), None)


def _is_slot_healthy(view: StoreView, service: Service, tasks: list[Task]) -> bool:
    return any(
        should_task_run(task) and is_confirmed_healthy(task) and not is_on_lost_node(view, task) for task in tasks
    ) or is_slot_finished(service, tasks)


def find_disruption_blocker(view: StoreView, service: Service, task: Task) -> Task | None:
    """Return the task of another replica that prevents this healthy task from being updated or drained, or None."""
    if not service.spec.one_by_one or not (should_task_run(task) and is_running_healthy(task)):
        return None
    update, version = service.update_status, task.spec_version
    is_old = bool(update and update.state in UPDATING_STATES) and version != service.spec_version
    if (is_old and is_version_outdated(service, version.index)) or not can_keep_tasks(view.get(Node, task.node_id)):
        return find_unhealthy_sibling_task(view, service, task.slot)
    return None


def is_task_stuck(view: StoreView, task: Task) -> bool:
    """Return whether the task is failing or blocked, as opposed to just starting."""
    return bool(task.consecutive_restarts or _task_error(view, task))


def describe_sibling_task_wait(view: StoreView, service: Service, task: Task) -> str:
    """Describe the wait, as in "waiting for db.2 to be healthy: node db2 is down"."""
    error = _task_error(view, task)
    return f"waiting for {service.spec.name}.{task.slot} to be healthy{error and f': {error}'}"


def _task_error(view: StoreView, task: Task) -> str:
    node = view.get(Node, task.node_id)
    if node is not None and is_on_lost_node(view, task):
        return f"node {node_name(node)} is down"
    if is_running_healthy(task) and task.waited_for_node:
        return ""
    return task.status.err or ("health check is failing" if task.status.state is TaskState.RUNNING else "")
