"""Scheduling: PENDING → ASSIGNED. How nodes are judged and chosen is in manager/scheduler.

All pending tasks are looked at in one pass, those of one service and version together.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import timedelta
from functools import cache, partial
from itertools import chain, filterfalse, islice
from operator import attrgetter

from msgspec.structs import replace

from common.model import Node, Service, Task, TaskSpec, TaskState, VolumeHome
from common.model.beyond import HOMES
from common.model.service import Reservation
from manager.loops.base import Wake
from manager.scheduler.filters import Homes, Verdicts, filters, takes_tasks
from manager.scheduler.pending import Failures, Pending, waits
from manager.scheduler.placement import preferences, tree
from manager.scheduler.usage import Load, Usage, claim, holds, reservation
from manager.state.homes import by_slot, homed_volumes, last_place, local_volumes, places, settled, why_there
from manager.state.slots import ENDED_BADLY
from manager.state.specs import task_spec
from manager.store.base import Change, Changed, Put, View
from manager.validation.releases import older_manager

BATCH = 5000  # tasks in one commit
STEADY = timedelta(minutes=1)
_FREE = re.compile(r"at most \S+ free|none free")


class Scheduler:
    """The only key is "pending": tasks compete for the same nodes. It keeps `usage` true, which others may read."""

    name = "scheduler"
    serial = True
    kinds = (Node, Task, VolumeHome)

    def __init__(self, usage: Usage | None = None) -> None:
        self._usage = usage or Usage()
        self._pending = Pending()
        self._failures = Failures()
        self._known: tuple[list[Load], list[Load]] = ([], [])

    def keys(self, change: Changed) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(change.object, Node):
            self._usage.forget(change.object.id)
            return ("pending",) if _moved(change) else ()
        if isinstance(change.object, VolumeHome):
            return ("pending",) if self._pending and _rehomed(change) else ()
        if not isinstance(change.object, Task):
            return ()
        assert isinstance(before, Task | None)
        assert isinstance(after, Task | None)
        self._pending.changed(before, after)
        self._failures.changed(before, after)
        held, holding = before is not None and holds(before), after is not None and holds(after)
        if held != holding:
            self._usage.changed(change.object)
        pending = after is not None and waits(after) and not (before is not None and waits(before))
        return ("pending",) if pending or (held and not holding) else ()

    def start(self, view: View) -> Iterable[str]:
        self._usage.clear()
        self._pending = Pending(view.find(Task, "state", TaskState.PENDING))
        self._failures = Failures(task for state in ENDED_BADLY for task in view.find(Task, "state", state))
        return ("pending",)

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        self._usage.begin()
        result: list[Change | Wake] = []
        loads, ready = self._nodes(view) if self._pending else ([], [])
        homes: dict[str, str] = {}  # node ids by the names of volumes that got a home in this pass
        noted = cache(lambda: not older_manager(view, HOMES))  # else data is where nodes say that it is
        for tasks in _apart(view, self._pending.groups(view)):
            ready.sort(key=attrgetter("tasks"))  # nearly sorted already: the group before is all that changed
            for found in islice(_place(view, loads, ready, tasks, self._failures, homes, noted), BATCH - len(result)):
                if isinstance(found, Task) and found.status.state is TaskState.ASSIGNED:
                    self._usage.expect(found)
                result.append(found if isinstance(found, Wake) else Put(found))
            if len(result) == BATCH:
                return [*result, Wake("pending", view.now)]
        return result

    def _nodes(self, view: View) -> tuple[list[Load], list[Load]]:
        """The loads of all nodes, and of those that take tasks: a pass leaves these in another order. The same until a node changes."""
        loads = self._usage.all(view)
        if loads is not self._known[0]:
            self._known = loads, sorted(filter(takes_tasks, loads), key=lambda load: load.node.id)
        return self._known


def _apart(view: View, groups: Iterable[Iterator[Task]]) -> Iterator[Iterator[Task]]:
    """Tasks with volumes of their own are not alike."""
    for tasks in groups:
        first = next(tasks, None)
        if first is None:
            continue
        spec = task_spec(view, first)
        whole = chain((first,), tasks)
        yield from map(iter, zip(whole)) if spec is not None and by_slot(spec) else (whole,)


def _place(
    view: View,
    loads: list[Load],
    ready: list[Load],
    tasks: Iterator[Task],
    failures: Failures,
    homes: dict[str, str],
    noted: Callable[[], bool],
) -> Iterator[Task | VolumeHome | Wake]:
    """Tasks that are alike, each with its node or with the reason why it has none, where that is news. What is free on the nodes changes
    all the time: for that alone, tasks are written only as often as STEADY says."""
    first = next(tasks, None)
    spec = task_spec(view, first) if first is not None else None
    if first is None or spec is None:
        return
    if first.node_id:
        loads, ready = ([load for load in some if load.node.id == first.node_id] for some in (loads, ready))
    data = _data(view, first, spec, homes)
    wanted = reservation(spec)
    verdicts = Verdicts((*filters(first, spec), *([data] if data.places else ())), filterfalse(takes_tasks, loads))
    later = False
    troubled = failures.troubled(first.service_id, view.now)
    nodes = tree(first.service_id, ready, preferences(spec), troubled)
    free = bool(local_volumes(first, spec)) and not first.node_id and not data.places
    for task in chain((first,), tasks):
        near = _near_its_data(view, task, spec, ready, troubled) if free else None
        load = near or nodes.best(verdicts.fits)
        if load is not None:
            assigned = _assigned(view, task, load, wanted)
            load.place(assigned, wanted)
            if near is None:
                nodes.placed()
            else:
                nodes = tree(first.service_id, ready, preferences(spec), troubled)
            yield assigned
            for name in data.places.keys() - homes.keys():
                homes[name] = load.node.id
                if (home := settled(view, name, load.node.id)) and noted():
                    yield home
            data.settle(load.node.id)
        elif _differs_in_figures(task.status.err, verdicts.reason) and view.now < task.status.timestamp + STEADY:
            later = True
        elif task.status.err != verdicts.reason:
            yield replace(task, status=replace(task.status, timestamp=view.now, err=verdicts.reason))
    if later:
        yield Wake("pending", view.now + STEADY)


def _near_its_data(view: View, task: Task, spec: TaskSpec, ready: list[Load], troubled: frozenset[str]) -> Load | None:
    """For tasks that may begin without their data: where their slot had it, else where it is and no other task of the service."""
    name, place = last_place(view, task, spec)
    there = (
        {place}
        if name
        else {node.id for volume in local_volumes(task, spec) for node in view.find(Node, "volume", volume)}
    )
    for load in ready if there else ():
        is_free = bool(name) or not load.services[task.service_id]
        if load.node.id in there - troubled and is_free and all(filter.check(load) for filter in filters(task, spec)):
            return load
    return None


def _data(view: View, task: Task, spec: TaskSpec, homes: Mapping[str, str]) -> Homes:
    service = view.get(Service, task.service_id)
    names = homed_volumes(view, service, task, spec) if service else ()
    known = {
        name: frozenset((homes[name],)) if name in homes else places(view, name, task.service_id) for name in names
    }
    return Homes(known, partial(why_there, view))


def _differs_in_figures(one: str, other: str) -> bool:
    return one != other and _FREE.sub("", one) == _FREE.sub("", other)


def _assigned(view: View, task: Task, load: Load, wanted: Reservation) -> Task:
    message = (
        "scheduler confirmed task can run on preassigned node" if task.node_id else "scheduler assigned task to node"
    )
    status = replace(task.status, timestamp=view.now, state=TaskState.ASSIGNED, message=message, err="")
    generic = tuple(claim(load, wanted.generic_resources) or ())
    return replace(task, node_id=load.node.id, status=status, assigned_generic_resources=generic)


def _moved(change: Changed) -> bool:
    """Whether the node may take other tasks than before."""
    before, after = change.before, change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return True
    return (before.spec, before.status, before.description) != (after.spec, after.status, after.description)


def _rehomed(change: Changed) -> bool:
    """Whether tasks with the volume may go elsewhere than before."""
    before, after = change.before, change.after
    if not isinstance(before, VolumeHome) or not isinstance(after, VolumeHome):
        return before is not None
    return (before.node_id, before.closed, before.released) != (after.node_id, after.closed, after.released)
