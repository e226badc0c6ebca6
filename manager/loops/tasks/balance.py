"""Rebalances the cluster by moving a few tasks at a time, until the scheduler finds no better node for any task.

manager/scheduling/scheduler/balance.py selects the tasks. Each replacement starts first, and the old task is stopped once the new one
is healthy. Progress is derived from the tasks and `Cluster.rebalancing_since`, so a new leader can resume.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.ids import random_object_id
from common.model import Cluster, Node, Service, Task, TaskState
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue, TaskCreatingLoop
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.filters import is_schedulable
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache
from manager.state.services.policy import service_policy
from manager.state.tasks.slots import (
    IdGenerator,
    is_task_stopped,
    new_task,
    remove_task,
    should_task_run,
    shut_down_task,
    timedelta_from_ns,
)
from manager.store.base import Change, ObjectChange, PutObject, StoreView

MAX_CONCURRENT_MOVES = 5  # tasks, cluster-wide
POLL_INTERVAL = timedelta(seconds=1)  # while tasks are moving
AUTO_REBALANCE_DELAY = timedelta(seconds=30)  # from a node becoming available to rebalancing
SCHEDULING_TIMEOUT = timedelta(seconds=10)  # for a replacement task to be scheduled
STARTUP_TIMEOUT = timedelta(minutes=10)  # for a replacement task to become healthy
MOVES, NODES = "moves", "nodes"


class TaskRebalancer(TaskCreatingLoop):
    """Keys are MOVES and NODES (a node became schedulable). The scheduler shares and maintains the `usage` cache."""

    name = "balance"
    serial = True
    kinds = (Cluster, Node, Task)

    def __init__(self, usage: NodeLoadCache, ids: IdGenerator = random_object_id) -> None:
        super().__init__(ids)
        self._usage = usage
        self._moving: dict[str, Task] = {}  # replacement tasks, as they were created
        self._failed_services: set[str] = set()  # services with a failed move; skipped until rebalancing ends

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(change.object, Task):
            if before is None and change.object.replaces:
                self._moving[change.object.id] = change.object
            return (MOVES,) if change.object.id in self._moving else ()
        if isinstance(change.object, Node):
            return (NODES,) if _has_become_available(before, after) else ()
        return (MOVES,)

    def start(self, view: StoreView) -> Iterable[str]:
        self._failed_services = set()
        self._moving = {task.id: task for task in view.all(Task) if task.replaces}
        return (MOVES,)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None:
            return []
        if key == NODES:
            return [*_schedule_automatic_rebalance(view, cluster)]
        steps = [step for task in [*self._moving.values()] for step in self._advance_move(view, task)]
        if self._moving:
            return [*steps, Requeue(MOVES, view.now + POLL_INTERVAL)]
        if cluster.rebalancing_since is None:
            self._failed_services.clear()
            return []
        if view.now < cluster.rebalancing_since:
            return [Requeue(MOVES, cluster.rebalancing_since)]
        return [*self._start_moves(view, cluster)] or [PutObject(replace(cluster, rebalancing_since=None))]

    def _start_moves(self, view: StoreView, cluster: Cluster) -> Iterator[Change]:
        moves = plan_rebalance_moves(
            view,
            self._usage.node_loads(view),
            MAX_CONCURRENT_MOVES,
            self._failed_services,
            concurrent=True,
            stateless_only=cluster.rebalancing_stateless_only,
        )
        for service, old, node_id in moves:
            task = new_task(service, self._new_id(), slot=old.slot, node_id=node_id)
            yield PutObject(replace(task, replaces=old.id, restarts=old.restarts))

    def _advance_move(self, view: StoreView, replacement: Task) -> Iterator[Change]:
        """Yield the next step of a move, and stop tracking the move once it is finished."""
        task, old = view.get(Task, replacement.id), view.get(Task, replacement.replaces)
        old_active = old is not None and should_task_run(old)
        if task is None or not should_task_run(task):
            if old_active:
                self._failed_services.add(replacement.service_id)
            del self._moving[replacement.id]
        elif old is not None and old.awaits_successor:
            del self._moving[replacement.id]  # see manager/loops/tasks/handovers.py
        elif task.status.state.order < TaskState.ASSIGNED.order:
            if not old_active or view.now > task.created_at + SCHEDULING_TIMEOUT:
                yield remove_task(task, StopReason.REBALANCE_ABORTED)  # its slot can then be filled on any node
        elif old is None or old.status.state.terminal or (not old_active and _has_left(view, old)):
            del self._moving[replacement.id]
        elif old_active and _is_stable(view, task):
            yield shut_down_task(old, StopReason.REBALANCED)
        elif old_active and view.now > task.created_at + STARTUP_TIMEOUT:
            yield remove_task(task, StopReason.REBALANCE_ABORTED)


def _has_left(view: StoreView, task: Task) -> bool:
    return is_task_stopped(view, task) or bool(task.status.finishing)


def _schedule_automatic_rebalance(view: StoreView, cluster: Cluster) -> Iterator[Change]:
    if cluster.rebalancing_since is not None or not (cluster.auto_rebalance or cluster.auto_rebalance_stateless):
        return
    stateless_only = not cluster.auto_rebalance
    start = view.now + AUTO_REBALANCE_DELAY
    yield PutObject(replace(cluster, rebalancing_since=start, rebalancing_stateless_only=stateless_only))


def _is_stable(view: StoreView, task: Task) -> bool:
    """Return whether the task has been healthy for the service's update monitor period."""
    service = view.get(Service, task.service_id)
    if service is None:
        return False

    status = task.status
    monitor = timedelta_from_ns(service_policy(service).update.monitor)
    is_up = status.state is TaskState.RUNNING and status.healthy
    return is_up and pending_deadline(status.up_since or status.timestamp, monitor, view.now) is None


def _has_become_available(before: object, after: object) -> bool:
    """A node that was cut off has kept its tasks, so its return leaves nothing to balance."""
    was_cut_off = isinstance(before, Node) and before.status.is_cut_off
    return _is_schedulable_node(after) and not _is_schedulable_node(before) and not was_cut_off


def _is_schedulable_node(node: object) -> bool:
    return isinstance(node, Node) and is_schedulable(NodeLoad(node))
