"""Orders the starting and stopping of slots for one-by-one services and for services with per-slot volumes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from common.model import Node, Service, Task, TaskState
from manager.loops.updates.rollout import SlotUpdateProgress
from manager.state.services.disruption import find_unhealthy_sibling_task, is_confirmed_healthy, is_running_healthy
from manager.state.tasks.slots import can_keep_tasks, is_task_stopped, should_task_run
from manager.state.volumes.default_pins import may_pin_first_slot
from manager.state.volumes.volumes import awaits_volume_move, has_per_slot_volumes, slot_has_volume_data
from manager.store.base import ObjectChange, StoreView

Slots = Mapping[int, Sequence[Task]]


def startable_tasks(view: StoreView, service: Service, tasks: Iterable[Task]) -> Iterator[Task]:
    """Yield the new tasks that may start now.

    A task whose data already exists never waits, because many databases are not healthy until a majority of their members is
    running.
    """
    if not service.spec.one_by_one:
        yield from tasks
        return
    may_start = all(
        is_confirmed_healthy(task) for task in view.find(Task, "service", service.id) if should_task_run(task)
    )
    for task in tasks:
        if may_start or slot_has_volume_data(view, service, task):
            yield task
            may_start = False


def has_ordered_slots(service: Service) -> bool:
    """Return whether scaling down removes the highest-numbered slots first."""
    return service.spec.one_by_one or has_per_slot_volumes(service.spec.task_template) or may_pin_first_slot(service)


def removable_slots(view: StoreView, service: Service, slots: Slots, surplus: Collection[int]) -> list[int]:
    """Return the surplus slots whose tasks may stop now."""
    if not service.spec.one_by_one:
        return sorted(surplus, reverse=True)
    leaving = (task for tasks in slots.values() for task in tasks if task.desired_state is TaskState.REMOVE)
    return [max(surplus)] if surplus and all(is_task_stopped(view, task) for task in leaving) else []


def replaceable_slots(
    view: StoreView, service: Service, slots: Sequence[SlotUpdateProgress]
) -> Sequence[SlotUpdateProgress]:
    """Return the slots whose old task can be stopped for an update now.

    A one-by-one service replaces its unhealthy slots first. After that it replaces one slot at a time, and only while all other slots
    are up.
    """
    if not service.spec.one_by_one:
        return slots
    unhealthy = [slot for slot in slots if not any(map(is_running_healthy, slot.old))]
    return unhealthy or [slot for slot in slots[:1] if find_unhealthy_sibling_task(view, service, slot.number) is None]


def can_evict(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a task on a drained node may stop now. The tasks of a one-by-one service are evicted one at a time."""
    if not service.spec.one_by_one or not is_running_healthy(task):
        return True
    tasks = (
        other
        for other in view.find(Task, "service", service.id)
        if should_task_run(other) and is_running_healthy(other)
    )
    first = min((other.slot for other in tasks if _awaits_eviction(view, service, other)), default=task.slot)
    return first == task.slot and find_unhealthy_sibling_task(view, service, task.slot) is None


def _awaits_eviction(view: StoreView, service: Service, task: Task) -> bool:
    return not can_keep_tasks(view.get(Node, task.node_id)) and not awaits_volume_move(view, service, task)


def task_became_healthy(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    return (
        isinstance(before, Task)
        and isinstance(after, Task)
        and is_confirmed_healthy(after)
        and not is_confirmed_healthy(before)
    )
