"""Replicated services: as many filled slots as replicas are wanted. Replacing what fails is the restart loop's work."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import count, islice

from common.ids import object_id
from common.model import Service, Task, TaskState
from manager.loops.base import Wake
from manager.loops.turns import came_up, in_order, in_turn, next_to_go
from manager.state.slots import (
    BATCH,
    Ids,
    at_once,
    by_slot,
    finished,
    live,
    mode,
    new_task,
    remove,
    stopped,
    turned,
    usual,
)
from manager.state.trials import requires_approval
from manager.store.base import Change, Changed, Put, View

Slots = dict[int, list[Task]]


class Replicated:
    """Keys are service ids."""

    name = "replicated"
    serial = False
    kinds = (Service, Task)

    def __init__(self, ids: Ids = object_id) -> None:
        self._ids = ids
        self._filled = Filled()

    def keys(self, change: Changed) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(change.object, Service):
            return (change.object.id,)
        if not isinstance(change.object, Task) or not change.object.service_id:
            return ()
        assert isinstance(before, Task | None)
        assert isinstance(after, Task | None)
        self._filled.changed(before, after)
        return (change.object.service_id,) if turned(change) or came_up(change) else ()

    def start(self, view: View) -> Iterable[str]:
        self._filled = Filled(view.all(Task))
        return [service.id for service in view.all(Service)]

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        service = view.get(Service, key)
        wanted = at_once(service.spec.mode) if service and mode(service) == "replicated" else None
        wanted = 0 if wanted and service and service.stopped else wanted
        if service is None or service.pending_delete or wanted is None or self._settled(view, service, wanted):
            return []
        slots = {tasks[0].slot: tasks for tasks in by_slot(view.find(Task, "service", key)).values()}
        filled = {slot: tasks for slot, tasks in slots.items() if any(map(live, tasks))}
        done = {slot: tasks for slot, tasks in slots.items() if slot not in filled and finished(service, tasks)}
        if len(filled) + len(done) < wanted:
            return [*self._fill(view, service, slots, {*filled, *done}, wanted)]
        if in_order(service):
            leaving = next_to_go(view, service, slots, sorted({*filled, *done})[wanted:])
        else:
            leaving = _surplus(service, filled, done, wanted)
        tasks = (task for slot in leaving for task in slots[slot] if task.desired_state != TaskState.REMOVE)
        return [*map(remove, islice(tasks, BATCH))]

    def _settled(self, view: View, service: Service, wanted: int) -> bool:
        """Whether neither too many nor too few slots are filled or done; a look at the ended ones only."""
        slots = self._filled.of(service.id)
        ended = by_slot(t for slot in slots.ended for t in view.find(Task, "slot", f"{service.id}.{slot}"))
        return slots.filled + sum(finished(service, tasks) for tasks in ended.values()) == wanted

    def _fill(self, view: View, service: Service, slots: Slots, taken: set[int], wanted: int) -> Iterator[Change]:
        free = islice((number for number in count(1) if number not in taken), min(wanted - len(taken), BATCH))
        tasks = (
            new_task(
                service,
                self._ids(),
                slot=slot,
                ready=_is_leaving(view, slots.get(slot, ())),
                version=usual(service),
            )
            for slot in free
        )
        yield from map(Put, in_turn(view, service, tasks))


def _is_leaving(view: View, tasks: Iterable[Task]) -> bool:
    """Whether one of the slot's former tasks still stops."""
    return not all(stopped(view, task) for task in tasks)


def _surplus(service: Service, filled: Slots, done: Slots, wanted: int) -> list[int]:
    """Finished slots first, then those not running, then on the busiest nodes, highest slot first."""
    finished_first = sorted(done, reverse=True)[: max(len(filled) + len(done) - wanted, 0)]
    ranked = _by_worth(filled)
    if requires_approval(service):  # keep one slot with the approved version
        approved = next((slot for slot in ranked if _has_approved_version(service, filled[slot])), None)
        ranked.sort(key=lambda slot: slot != approved)
    return [*finished_first, *ranked[wanted - len(done) + len(finished_first) :]]


def _has_approved_version(service: Service, tasks: list[Task]) -> bool:
    return all(task.spec_version == usual(service) for task in tasks if live(task))


def _by_worth(slots: Slots) -> list[int]:
    """Slots, the ones to keep first. A slot counts as the nth of its service on its node."""
    on_node: Counter[str] = Counter()
    worth = {}
    for slot in sorted(slots, key=lambda slot: (not _running(slots[slot]), slot)):
        node = next(task.node_id for task in slots[slot] if live(task))
        on_node[node] += 1
        worth[slot] = (not _running(slots[slot]), on_node[node], slot)
    return sorted(slots, key=worth.__getitem__)


def _running(tasks: list[Task]) -> bool:
    return any(live(task) and task.status.state == TaskState.RUNNING for task in tasks)


class Counts:
    """Of one service: slots by their tasks. `ended`: those whose tasks all ended, or were told to."""

    def __init__(self) -> None:
        self._tasks: Counter[int] = Counter()
        self._live: Counter[int] = Counter()
        self.ended: set[int] = set()

    @property
    def any(self) -> bool:
        return bool(self._tasks)

    @property
    def filled(self) -> int:
        return len(self._tasks) - len(self.ended)

    def count(self, task: Task, step: int) -> None:
        slot = task.slot
        self._tasks[slot] += step
        self._live[slot] += step if live(task) else 0
        self.ended.discard(slot)
        if not self._tasks[slot]:
            del self._tasks[slot], self._live[slot]
        elif not self._live[slot]:
            self.ended.add(slot)


class Filled:
    """How many slots of each service are filled, so that one task's end need not bring a look at all tasks of its service.

    Kept by events, begun anew from a view; never a source of truth.
    """

    def __init__(self, tasks: Iterable[Task] = ()) -> None:
        self._services: defaultdict[str, Counts] = defaultdict(Counts)
        for task in tasks:
            self.changed(None, task)

    def changed(self, before: Task | None, after: Task | None) -> None:
        if before is not None and after is not None and live(before) is live(after):
            return
        for task, step in ((before, -1), (after, 1)):
            if task is not None and task.slot:
                self._services[task.service_id].count(task, step)
        if after is None and before is not None and not self.of(before.service_id).any:
            self._services.pop(before.service_id, None)

    def of(self, service_id: str) -> Counts:
        return self._services.get(service_id) or Counts()
