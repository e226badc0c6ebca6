"""Finds the stateless tasks that should move to the node of their socket group (manager/state/volumes/colocation.py).

The scheduler keeps a group together. Running tasks end up elsewhere if the socket is added to a stack that is already spread, or if
the group's data moves or its node returns. manager/loops/tasks/misplaced.py stops them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Service, Task, TaskState
from manager.scheduling.scheduler.eligibility import Eligibility, TaskGroup
from manager.scheduling.scheduler.pins import without_excluded_services
from manager.scheduling.scheduler.sidecar_affinity import find_task_affinity
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.tasks.slots import awaits_dependencies, service_mode_name, should_task_run
from manager.state.volumes.colocation import ColocationGroup, Link, find_group, find_socket_watchers
from manager.state.volumes.group_locations import find_data_nodes, find_socket_group_node
from manager.state.volumes.volumes import pinned_volume_names
from manager.store.base import StoreView


def find_socket_group(view: StoreView, stack: str) -> ColocationGroup | None:
    watchers = find_socket_watchers(view, stack)
    return find_group(view, watchers[0], [Link.SOCKET]) if watchers else None


def list_tasks_to_move(view: StoreView, group: ColocationGroup, usage: NodeLoadCache) -> Iterator[Task]:
    """Yield the tasks whose replacement would start on the group's node now. A service's tasks move one at a time."""
    group = without_excluded_services(view, group)
    node_id = _find_destination(view, group)
    for service in group.services if node_id else ():
        tasks = [task for task in view.find(Task, "service", service.id) if should_task_run(task)]
        if not _is_settled(service, tasks):
            continue
        misplaced = (task for task in tasks if task.node_id != node_id and _is_free_to_move(view, service, task))
        if task := next((task for task in misplaced if _fits(view, service, task, node_id, usage)), None):
            yield task


def _fits(view: StoreView, service: Service, task: Task, node_id: str, usage: NodeLoadCache) -> bool:
    load = next((load for load in usage.node_loads(view) if load.node.id == node_id), None)
    eligibility = Eligibility(TaskGroup(view, task, service.spec.task_template))
    return load is not None and eligibility.is_worth_moving_to(load)


def find_misplaced_tasks(view: StoreView, stack: str) -> list[Task]:
    """Return the stack's tasks that move eventually, if they fit on their group's node."""
    group = find_socket_group(view, stack)
    if group is None:
        return []
    group = without_excluded_services(view, group)
    node_id = _find_destination(view, group)
    misplaced: list[Task] = []
    for service in group.services if node_id else ():
        tasks = filter(should_task_run, view.find(Task, "service", service.id))
        misplaced += (task for task in tasks if task.node_id != node_id and _is_free_to_move(view, service, task))
    return misplaced


def _find_destination(view: StoreView, group: ColocationGroup) -> str:
    if len(find_data_nodes(view, group.services)) > 1:
        return ""  # moving tasks would not bring the group together
    return find_socket_group_node(view, group, {})


def _is_settled(service: Service, tasks: Iterable[Task]) -> bool:
    """Return whether all tasks of a replicated service are running, and no update is in progress."""
    if service_mode_name(service) != "replicated" or service.stopped or service.canary_state:
        return False
    if awaits_dependencies(service) or (service.update_status and service.update_status.completed_at is None):
        return False
    return all(task.status.state is TaskState.RUNNING and not task.awaits_successor for task in tasks)


def _is_free_to_move(view: StoreView, service: Service, task: Task) -> bool:
    template = service.spec.task_template
    if not task.status.stateless or pinned_volume_names(view, service, task, template):
        return False
    return find_task_affinity(view, service, task.slot, template).is_watched_node
