"""Scales each replicated service to its desired number of slots. The restart loop replaces failed tasks."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain, count, islice

from common.ids import random_object_id
from common.model import Service, Task, TaskState
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue, TaskEvent
from manager.loops.services.stopped import stop_slots
from manager.loops.updates.ordered import has_ordered_slots, removable_slots, startable_tasks, task_became_healthy
from manager.state.services.exclusive import starts_held
from manager.state.services.policy import service_policy
from manager.state.services.stop_order import may_stop_tasks
from manager.state.tasks.canary import keeps_approved_slot
from manager.state.tasks.slots import (
    MAX_TASKS_PER_RECONCILE,
    IdGenerator,
    choose_task_version,
    desired_replicas,
    group_by_slot,
    is_slot_finished,
    is_task_stopped,
    new_task,
    remove_task,
    reported_task_status,
    service_mode_name,
    should_task_run,
    stable_spec_version,
    task_lifecycle_changed,
)
from manager.store.base import Change, ObjectChange, PutObject, StoreView

Slots = dict[int, list[Task]]


class ReplicatedServiceLoop:
    """Keys are service IDs."""

    name = "replicated"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def __init__(self, ids: IdGenerator = random_object_id) -> None:
        self._new_id = ids
        self._slot_index = SlotIndex()

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if not isinstance(subject, Task):
            return (subject.id,)
        if not subject.service_id:
            return ()
        self._slot_index.apply_change(*change.as_tasks())
        return (subject.service_id,) if task_lifecycle_changed(change) or task_became_healthy(change) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._slot_index = SlotIndex(view.all(Task))
        return [service.id for service in view.all(Service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or service_mode_name(service) != "replicated":
            return []
        desired = desired_replicas(service.spec.mode)
        if desired is None:
            return []
        if service.stopped:
            stops = stop_slots(view, service, group_by_slot(view.find(Task, "service", key)).values())
            return [*islice(stops, MAX_TASKS_PER_RECONCILE)] if may_stop_tasks(service) else []
        if self._is_converged(view, service, desired):
            return []
        return self._scale(view, service, desired)

    def _scale(self, view: StoreView, service: Service, desired: int) -> list[Change | Requeue]:
        """Add or remove slots until `desired` of them are filled or finished."""
        slots = {tasks[0].slot: tasks for tasks in group_by_slot(view.find(Task, "service", service.id)).values()}
        filled = {slot: tasks for slot, tasks in slots.items() if any(map(should_task_run, tasks))}
        done = {slot: tasks for slot, tasks in slots.items() if slot not in filled and is_slot_finished(service, tasks)}
        if len(filled) + len(done) < desired:
            return [*self._scale_up(view, service, slots, {*filled, *done}, desired)]
        if has_ordered_slots(service):
            surplus = removable_slots(view, service, slots, sorted({*filled, *done})[desired:])
        else:
            surplus = _surplus_slots(service, filled, done, desired)
        unused = [slot for slot in slots if slot not in filled and slot not in done]  # scaled down while stopped
        tasks = (task for slot in (*surplus, *unused) for task in slots[slot] if task.desired_state != TaskState.REMOVE)
        return [remove_task(task, StopReason.SCALE_DOWN) for task in islice(tasks, MAX_TASKS_PER_RECONCILE)]

    def _is_converged(self, view: StoreView, service: Service, desired: int) -> bool:
        """Return whether exactly `desired` slots are filled or finished, and no other is left. Reads only the vacant slots."""
        slots = self._slot_index.for_service(service.id)
        vacant = group_by_slot(
            t for slot in slots.vacant_slots for t in view.find(Task, "slot", f"{service.id}.{slot}")
        )
        unfinished = [tasks for tasks in vacant.values() if not is_slot_finished(service, tasks)]
        used_count = slots.filled_slot_count + len(vacant) - len(unfinished)
        return used_count == desired and not any(map(_has_kept_task, unfinished))

    def _scale_up(
        self, view: StoreView, service: Service, slots: Slots, taken: set[int], desired: int
    ) -> Iterator[Change]:
        # The slots of stopped tasks come first, so that their successors inherit their files.
        resumed = {number for number, tasks in slots.items() if number not in taken and _has_kept_task(tasks)}
        unused = (number for number in count(1) if number not in taken and number not in resumed)
        free = islice(chain(sorted(resumed), unused), min(desired - len(taken), MAX_TASKS_PER_RECONCILE))
        is_held = starts_held(view, service)
        tasks = (
            new_task(
                service,
                self._new_id(),
                slot=slot,
                ready=is_held or _has_stopping_task(view, slots.get(slot, ())),
                version=choose_task_version(service, slots.get(slot, ())),
            )
            for slot in free
        )
        yield from map(PutObject, startable_tasks(view, service, tasks))


def _has_kept_task(tasks: Iterable[Task]) -> bool:
    return any(task.desired_state != TaskState.REMOVE for task in tasks)


def _has_stopping_task(view: StoreView, tasks: Iterable[Task]) -> bool:
    return not all(is_task_stopped(view, task) for task in tasks)


def _surplus_slots(service: Service, filled: Slots, done: Slots, desired: int) -> list[int]:
    """Return the slots to remove, in order: finished slots, slots with no running task, then slots on the busiest nodes.

    Within each group, the highest slot number goes first.
    """
    finished_first = sorted(done, reverse=True)[: max(len(filled) + len(done) - desired, 0)]
    ranked = _rank_slots(service, filled)
    if keeps_approved_slot(service):
        approved = next((slot for slot in ranked if _has_approved_version(service, filled[slot])), None)
        ranked.sort(key=lambda slot: slot != approved)
    return [*finished_first, *ranked[desired - len(done) + len(finished_first) :]]


def _has_approved_version(service: Service, tasks: list[Task]) -> bool:
    return all(task.spec_version == stable_spec_version(service) for task in tasks if should_task_run(task))


def _rank_slots(service: Service, slots: Slots) -> list[int]:
    """Sort slots by priority to keep. Working slots come first, and each node's first slot precedes any node's second."""
    on_node: Counter[str] = Counter()
    risk = {slot: _assess_slot_risk(service, tasks) for slot, tasks in slots.items()}
    rank = {}
    for slot in sorted(slots, key=lambda slot: (risk[slot], slot)):
        node = next(task.node_id for task in slots[slot] if should_task_run(task))
        on_node[node] += 1
        rank[slot] = (risk[slot], on_node[node], slot)
    return sorted(slots, key=rank.__getitem__)


def _assess_slot_risk(service: Service, tasks: list[Task]) -> tuple[bool, bool, bool]:
    """Return a sort key that is lowest for a slot that serves the stable version, which a rollback to fewer replicas must keep."""
    running = [
        task for task in tasks if should_task_run(task) and reported_task_status(task).state is TaskState.RUNNING
    ]
    healthy = {task.spec_version.index for task in running if task.status.healthy}
    stable = service.fallback.spec_version if service.fallback else service.spec_version.index
    is_unproven = stable not in healthy and not service.canary_state and service_policy(service).tracks_stable_version
    return not running, not healthy, is_unproven


class SlotCounts:
    """Counts one service's tasks per slot. `vacant_slots` holds the slots whose tasks have all exited or been asked to stop."""

    def __init__(self) -> None:
        self._tasks: Counter[int] = Counter()
        self._live: Counter[int] = Counter()
        self.vacant_slots: set[int] = set()

    @property
    def has_tasks(self) -> bool:
        return bool(self._tasks)

    @property
    def filled_slot_count(self) -> int:
        return len(self._tasks) - len(self.vacant_slots)

    def adjust(self, task: Task, delta: int) -> None:
        slot = task.slot
        self._tasks[slot] += delta
        self._live[slot] += delta if should_task_run(task) else 0
        self.vacant_slots.discard(slot)
        if not self._tasks[slot]:
            del self._tasks[slot], self._live[slot]
        elif not self._live[slot]:
            self.vacant_slots.add(slot)


class SlotIndex:
    """Tracks the filled slots of each service, so that one task's exit does not require a scan of all the service's tasks.

    This is a cache, built from a view and updated by events.
    """

    def __init__(self, tasks: Iterable[Task] = ()) -> None:
        self._services: defaultdict[str, SlotCounts] = defaultdict(SlotCounts)
        for task in tasks:
            self.apply_change(None, task)

    def apply_change(self, before: Task | None, after: Task | None) -> None:
        if before is not None and after is not None and should_task_run(before) is should_task_run(after):
            return
        for task, delta in ((before, -1), (after, 1)):
            if task is not None and task.slot:
                self._services[task.service_id].adjust(task, delta)
        if after is None and before is not None and not self.for_service(before.service_id).has_tasks:
            self._services.pop(before.service_id, None)

    def for_service(self, service_id: str) -> SlotCounts:
        return self._services.get(service_id) or SlotCounts()
