"""Rebalancing: a few tasks at a time move to nodes where they are better off, until all are where they would be placed today.

Which ones move is in manager/scheduler/balance.py. A new task starts on its node beside the one that it replaces, which is stopped when the
new one serves. Everything is derived from the tasks and `Cluster.rebalancing`, so that a new leader goes on.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.ids import object_id
from common.model import Cluster, Node, Service, Task, TaskState, UpdateConfig
from common.model.beyond import REBALANCING
from manager.loops.base import TaskMaker, Wake
from manager.loops.pauses import ends_at
from manager.scheduler.balance import moves
from manager.scheduler.filters import takes_tasks
from manager.scheduler.usage import Load, Usage
from manager.state.slots import Ids, live, nanoseconds, new_task, remove, stop, stopped
from manager.store.base import Change, Changed, Put, View
from manager.validation.releases import older_manager

AT_ONCE = 5  # tasks in the whole cluster
LOOK = timedelta(seconds=1)  # between two looks at tasks that move
STEADY = timedelta(seconds=30)  # after which a node that came gets tasks by itself
PLACED = timedelta(seconds=10)  # within which a new task has to find room on its node
SERVING = timedelta(minutes=10)  # within which it has to serve
MOVES, NODES = "moves", "nodes"


class Balance(TaskMaker):
    """The keys are MOVES, and NODES for when one has come. `usage` is the one that the scheduler keeps."""

    name = "balance"
    serial = True
    kinds = (Cluster, Node, Task)

    def __init__(self, usage: Usage, ids: Ids = object_id) -> None:
        super().__init__(ids)
        self._usage = usage
        self._moving: dict[str, Task] = {}  # tasks on their way to another one's place, as they were made
        self._failed: set[str] = set()  # services of which one did not get there: they stay until all is at rest

    def keys(self, change: Changed) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(change.object, Node):
            return (NODES,) if _is_open(after) and not _is_open(before) else ()
        if not isinstance(change.object, Task):
            return (MOVES,)
        if before is None and change.object.replaces:
            self._moving[change.object.id] = change.object
        return (MOVES,) if change.object.id in self._moving else ()

    def start(self, view: View) -> Iterable[str]:
        self._failed = set()
        self._moving = {task.id: task for task in view.all(Task) if task.replaces}
        return (MOVES,)

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None:
            return []
        if key == NODES:
            by_itself = cluster.rebalances and cluster.rebalancing is None and not older_manager(view, REBALANCING)
            return [Put(replace(cluster, rebalancing=view.now + STEADY))] if by_itself else []
        steps = [step for made in [*self._moving.values()] for step in self._step(view, made)]
        if self._moving:
            return [*steps, Wake(MOVES, view.now + LOOK)]
        if cluster.rebalancing is None:
            self._failed.clear()
            return []
        if view.now < cluster.rebalancing:
            return [Wake(MOVES, cluster.rebalancing)]
        return [*self._begin(view)] or [Put(replace(cluster, rebalancing=None))]

    def _begin(self, view: View) -> Iterator[Change]:
        found = moves(view, self._usage.all(view), AT_ONCE, self._failed, at_once=True)
        for service, old, node_id in found:
            task = new_task(service, self._ids(), slot=old.slot, node_id=node_id)
            yield Put(replace(task, replaces=old.id, restarts=old.restarts))

    def _step(self, view: View, made: Task) -> Iterator[Change]:
        """What brings the task closer to its place. It is forgotten once nothing is left to do."""
        task, old = view.get(Task, made.id), view.get(Task, made.replaces)
        serves = old is not None and live(old)
        if task is None or not live(task):
            if serves:
                self._failed.add(made.service_id)
            del self._moving[made.id]
        elif task.status.state.order < TaskState.ASSIGNED.order:
            if not serves or view.now > task.created_at + PLACED:
                yield remove(task)  # another one may fill its slot on any node
        elif old is None or stopped(view, old):
            del self._moving[made.id]
        elif serves and _has_settled(view, task):
            yield stop(old)
        elif serves and view.now > task.created_at + SERVING:
            yield remove(task)


def _has_settled(view: View, task: Task) -> bool:
    """Whether it has served for as long as an update would watch it."""
    service, status = view.get(Service, task.service_id), task.status
    given = service.spec.update_config if service else None
    watched = nanoseconds((given and given.monitor) or UpdateConfig().monitor)
    is_up = status.state is TaskState.RUNNING and status.healthy
    return is_up and ends_at(status.up_since or status.timestamp, watched, view.now) is None


def _is_open(node: object) -> bool:
    return isinstance(node, Node) and takes_tasks(Load(node))
