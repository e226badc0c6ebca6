"""Keeps a task that can run nowhere else assigned to its node while that node is down.

The node may only be unreachable, and a replacement could not start before it returns anyway. The restart loop therefore leaves the
task alone, and this loop records the reason in `Task.node_wait_reason`. A failover stops the task in the commit that promotes a
replica, and fencing does not depend on the task's desired state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.model import Node, Service, Task, VolumePlacement
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.scheduling.scheduler.filters import ExternalVolumeFilter, external_volumes, node_satisfies_placement
from manager.scheduling.scheduler.pins import find_node_affinity
from manager.scheduling.scheduler.read_only_paths import explain_stranded_slot
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.services.policy import service_policy
from manager.state.tasks.slots import (
    desired_replicas,
    runs_at_most_once,
    service_mode_name,
    should_task_run,
    shut_down_task,
)
from manager.state.volumes.slot_pins import has_task_started, is_pinnable
from manager.state.volumes.volumes import describe_nodes, explain_volume_pinning, nodes_with_volume, pinned_volume_names
from manager.store.base import Change, ObjectChange, PutObject, StoreView

WAIT_POLL_INTERVAL = timedelta(seconds=10)  # a change to a setting, a service or another node can end a wait
EXIT_REPORT_PERIOD = timedelta(seconds=30)  # in which a node that has returned reports the tasks that did not survive


class NodeWaitLoop:
    """Keys are node IDs."""

    name = "node-waits"
    serial = False
    kinds = (Node, VolumePlacement)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.before, change.after:
            case Node() as before, Node() as after if before.status.state != after.status.state:
                return (after.id,)
            case VolumePlacement() as old, VolumePlacement() as new if new.released or new.primary != old.primary:
                return (old.primary,)
            case VolumePlacement() as old, VolumePlacement() as new if new.failover_wait != old.failover_wait:
                return (new.primary,)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        down = [node.id for node in view.find(Node, "state", "down")]
        awaited = [task.node_id for task in view.all(Task) if task.waited_for_node]
        return dict.fromkeys((*down, *awaited))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        node = view.get(Node, key)
        if node is None:
            return []
        assigned = filter(should_task_run, view.find(Task, "node", key))
        tasks = [task for task in assigned if not task.status.state.terminal]
        if node.status.state == "down":
            return [*_update_waits(view, node, tasks)]
        return [*_end_waits(view, node, tasks)] if node.status.state == "ready" else []


def _update_waits(view: StoreView, node: Node, tasks: Iterable[Task]) -> Iterator[Change | Requeue]:
    has_waiting_task = False
    for task in tasks:
        service = view.get(Service, task.service_id)
        reason = find_node_wait_reason(view, service, task) if service else ""
        if reason:
            has_waiting_task = True
            if reason != task.node_wait_reason:
                yield PutObject(replace(task, node_wait_reason=reason, waited_for_node=True))
        elif task.node_wait_reason:
            yield shut_down_task(task, StopReason.NODE_DOWN)
    if has_waiting_task:
        yield Requeue(node.id, view.now + WAIT_POLL_INTERVAL)


def _end_waits(view: StoreView, node: Node, tasks: Iterable[Task]) -> Iterator[Change | Requeue]:
    """End the waits for a node that has returned. The restart policy applies again to the tasks that prove to have survived."""
    for task in tasks:
        if task.node_wait_reason:
            yield PutObject(replace(task, node_wait_reason=""))
            yield Requeue(node.id, view.now + EXIT_REPORT_PERIOD)
        elif task.waited_for_node:
            due = task.updated_at + EXIT_REPORT_PERIOD
            yield Requeue(node.id, due) if view.now < due else PutObject(replace(task, waited_for_node=False))


def find_node_wait_reason(view: StoreView, service: Service, task: Task) -> str:
    """Return why only the task's node, which is down, can run it. Return "" if the task should be replaced instead."""
    node = view.get(Node, task.node_id)
    if node is None or node.status.state != "down" or node.spec.availability == "drain":
        return ""
    if not _can_wait(service, task):
        return ""

    template = service.spec.task_template
    names = pinned_volume_names(view, service, task, template)
    locations = {name: ids for name in names if (ids := nodes_with_volume(view, name, service.id))}
    if any(ids != {node.id} for ids in locations.values()):
        return ""

    if pin := find_node_affinity(view, service, task.slot, template, follows_volumes=bool(locations)).required:
        return pin.reason if pin.node_id == node.id else ""
    if locations:
        return explain_volume_pinning(view, min(locations), (node.id,))
    if is_pinnable(service.spec) and not _has_other_eligible_node(view, service, node):
        return f"its placement allows only {describe_nodes(view, (node.id,))}"
    return explain_stranded_slot(view, service, task.slot)


def _can_wait(service: Service, task: Task) -> bool:
    """Return whether the task can stay. An update would take its last state for current."""
    mode = service_mode_name(service)
    if mode == "replicated-job":
        return has_task_started(task) and not runs_at_most_once(service)
    if mode != "replicated":
        return False

    is_updating = service.update_status is not None and service.update_status.completed_at is None
    if is_updating and not _is_starting_in_update(service, task):
        return False
    return has_task_started(task) and task.spec_version == service.spec_version


def _is_starting_in_update(service: Service, task: Task) -> bool:
    """Return whether an update has nothing to do but wait for this task, which may be migrating data."""
    if not service_policy(service).tracks_stable_version or service.canary_state:
        return False
    return task.settled_at is None and desired_replicas(service.spec.mode) == 1


def _has_other_eligible_node(view: StoreView, service: Service, own: Node) -> bool:
    template = service.spec.task_template
    external = ExternalVolumeFilter(external_volumes(template))
    others = (node for node in view.all(Node) if node.id != own.id)
    return any(node_satisfies_placement(node, template) and external.accepts_node(NodeLoad(node)) for node in others)
