"""The order of a service's slots, where it matters which of them come and go: those with volumes of their own, and those that are to do
so one by one."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from common.model import Node, Service, Task, TaskState
from manager.loops.rollout import SlotProgress
from manager.state.homes import awaits_volume_move, has_per_slot_volumes, slot_has_data
from manager.state.members import find_unhealthy_peer, is_running_healthy
from manager.state.slots import can_keep_tasks, is_task_stopped, should_run
from manager.store.base import ObjectChange, View

Slots = Mapping[int, Sequence[Task]]


def startable_tasks(view: View, service: Service, tasks: Iterable[Task]) -> Iterator[Task]:
    """Of new tasks, the ones that need not wait for others. Where data is already, none waits: many a database is not healthy before most
    of its members run."""
    if not service.spec.one_by_one:
        yield from tasks
        return
    free = all(is_running_healthy(task) for task in view.find(Task, "service", service.id) if should_run(task))
    for task in tasks:
        if free or slot_has_data(view, service, task):
            yield task
            free = False


def has_ordered_slots(service: Service) -> bool:
    """Whether the slots with the highest numbers go first."""
    return service.spec.one_by_one or has_per_slot_volumes(service.spec.task_template)


def removable_slots(view: View, service: Service, slots: Slots, surplus: Collection[int]) -> list[int]:
    """Of the surplus slots, the ones whose tasks may stop now."""
    if not service.spec.one_by_one:
        return sorted(surplus, reverse=True)
    leaving = (task for tasks in slots.values() for task in tasks if task.desired_state is TaskState.REMOVE)
    return [max(surplus)] if surplus and all(is_task_stopped(view, task) for task in leaving) else []


def replaceable_slots(view: View, service: Service, slots: Sequence[SlotProgress]) -> Sequence[SlotProgress]:
    """Of slots whose old task an update would end, those where it may do so now: what is not up, else one, if all others are."""
    if not service.spec.one_by_one:
        return slots
    weak = [slot for slot in slots if not any(map(is_running_healthy, slot.old))]
    return weak or [slot for slot in slots[:1] if find_unhealthy_peer(view, service, slot.number) is None]


def can_evict(view: View, service: Service, task: Task) -> bool:
    """Whether a task ends now that its drained node is to lose: the replicas on such nodes do so one after another."""
    if not service.spec.one_by_one or not is_running_healthy(task):
        return True
    tasks = (
        other for other in view.find(Task, "service", service.id) if should_run(other) and is_running_healthy(other)
    )
    first = min((other.slot for other in tasks if _awaits_eviction(view, service, other)), default=task.slot)
    return first == task.slot and find_unhealthy_peer(view, service, task.slot) is None


def _awaits_eviction(view: View, service: Service, task: Task) -> bool:
    return not can_keep_tasks(view.get(Node, task.node_id)) and not awaits_volume_move(view, service, task)


def task_came_up(change: ObjectChange) -> bool:
    """Whether others may have waited for this task."""
    before, after = change.before, change.after
    return (
        isinstance(before, Task)
        and isinstance(after, Task)
        and is_running_healthy(after)
        and not is_running_healthy(before)
    )
