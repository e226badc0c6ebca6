"""Records which tasks stay assigned to a silent node (manager/loops/tasks/silence_decision.py), and ends their waits.

The restart loop leaves these tasks alone. Fencing does not depend on a task's desired state, so a wait never allows a second writer.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.model import Node, Service, Task, TaskState, VolumePlacement
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.loops.tasks.handovers import (
    has_completed_job,
    has_successor_taken_over,
    settle_handover,
    withdraw_successors,
)
from manager.loops.tasks.silence_decision import Action, decide_on_silence, find_wait_start
from manager.state.lookup import node_name
from manager.state.services.exclusive import runs_without_retries
from manager.state.tasks.sidecars import is_in_sidecar_group
from manager.state.tasks.slots import should_task_run, shut_down_task
from manager.store.base import Change, ObjectChange, PutObject, StoreView

WAIT_POLL_INTERVAL = timedelta(seconds=10)  # a change to a setting, a service or another node can end a wait
EXIT_REPORT_PERIOD = timedelta(seconds=30)  # in which a node that has returned reports the tasks that did not survive


class NodeWaitLoop:
    """Keys are "node:<id>" and "task:<id>"."""

    name = "node-waits"
    serial = False
    kinds = (Node, VolumePlacement, Task)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.before, change.after:
            case Node() as before, Node() as after if _reachability(before) != _reachability(after):
                return (f"node:{after.id}",)
            case VolumePlacement() as old, VolumePlacement() as new if new.released or new.primary != old.primary:
                return (f"node:{old.primary}",)
            case VolumePlacement() as old, VolumePlacement() as new if new.failover_wait != old.failover_wait:
                return (f"node:{new.primary}",)
            case _, Task() as task:
                return _task_keys(task)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        silent = [node.id for node in view.find(Node, "silent", "true")]
        awaited = [task.node_id for task in view.all(Task) if _has_recorded_wait(task)]
        return dict.fromkeys(f"node:{id}" for id in (*silent, *awaited))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "task":
            task = view.get(Task, id)
            return [*_reconcile_task(view, task)] if task and _has_recorded_wait(task) else []
        return [step for task in view.find(Task, "node", id) for step in _reconcile_task(view, task)]


def _reachability(node: Node) -> tuple[str, bool, bool]:
    return node.status.state, node.status.is_silent, node.status.may_have_failed


def _has_recorded_wait(task: Task) -> bool:
    return task.waited_for_node or bool(task.node_wait_reason)


def _task_keys(task: Task) -> Iterator[str]:
    if _has_recorded_wait(task):
        yield f"task:{task.id}"
    if task.replaces:
        yield f"task:{task.replaces}"


def _reconcile_task(view: StoreView, task: Task) -> Iterator[Change | Requeue]:
    node = view.get(Node, task.node_id)
    service = view.get(Service, task.service_id)
    if node is None or service is None or not should_task_run(task):
        return

    if task.status.state.terminal:
        if task.awaits_successor and has_completed_job(service, task):
            yield from withdraw_successors(view, task)
    elif node.status.is_silent:
        yield from _update_wait(view, service, task, node)
    elif node.status.state == "ready":
        yield from _end_wait(view, service, task)


def _update_wait(view: StoreView, service: Service, task: Task, node: Node) -> Iterator[Change | Requeue]:
    action, reason = decide_on_silence(view, service, task)
    if action is Action.IGNORE:
        if node.status.is_cut_off:
            yield Requeue(f"node:{node.id}", view.now + WAIT_POLL_INTERVAL)
        return
    if action is Action.STOP:
        if task.node_wait_reason:  # otherwise, the restart loop replaces it in one commit
            yield shut_down_task(task, StopReason.NODE_DOWN)
        return
    if action is Action.FAIL:
        yield _fail_task(view, task, node)
        return
    if task.awaits_successor and has_successor_taken_over(view, service, task, node):
        yield shut_down_task(task, StopReason.NODE_DOWN)
        if is_in_sidecar_group(view, service):
            yield Requeue(f"node:{node.id}", view.now)  # the other members were waiting for this one
        return

    waiting = replace(
        task,
        node_wait_reason=reason,
        node_wait_started_at=find_wait_start(view, task),
        waited_for_node=not runs_without_retries(view, service),  # which would run again after any exit
        awaits_successor=action is Action.HAND_OVER,
    )
    if waiting != task:
        yield PutObject(waiting)
    yield Requeue(f"node:{node.id}", view.now + WAIT_POLL_INTERVAL)


def _fail_task(view: StoreView, task: Task, node: Node) -> PutObject:
    error = f"node {node_name(node)} is down, so the result of this run is unknown"
    status = replace(task.status, timestamp=view.now, state=TaskState.FAILED, message="failed", err=error)
    return PutObject(replace(task, status=replace(status, stop_reason=StopReason.NODE_DOWN.value)))


def _end_wait(view: StoreView, service: Service, task: Task) -> Iterator[Change | Requeue]:
    """End the wait for a node that has returned. The restart policy applies again once the task proves to have survived."""
    key = f"task:{task.id}"
    if task.node_wait_reason:
        yield PutObject(replace(task, node_wait_reason="", node_wait_started_at=None))
    elif task.awaits_successor:
        yield from settle_handover(view, service, task, key)
    elif task.waited_for_node:
        due = task.updated_at + EXIT_REPORT_PERIOD
        yield Requeue(key, due) if view.now < due else PutObject(replace(task, waited_for_node=False))
