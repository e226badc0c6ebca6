"""Lets a replacement task be prepared on a node where it fits only after its predecessor has stopped.

In a stop-first update, the old task runs until the new one is prepared, and the new one starts after the old one has stopped. The two
never run together, so they can share host ports, reservations and a place under `max_replicas`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from common.model import Task, TaskState
from manager.scheduling.scheduler.eligibility import Eligibility, TaskGroup
from manager.scheduling.scheduler.usage import NodeLoad, holds_resources, task_reservation
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView
from manager.store.indices import slot_key


class Takeover(NamedTuple):
    load: NodeLoad  # of the predecessor's node
    load_without_predecessor: NodeLoad  # a copy


def find_takeover(view: StoreView, task: Task, group: TaskGroup, ready: Iterable[NodeLoad]) -> Takeover | None:
    """Return the node of the live task that `task` waits for, if `task` fits there in its place."""
    if task.desired_state is not TaskState.READY:
        return None
    live = (other for other in view.find(Task, "slot", slot_key(task)) if should_task_run(other))
    predecessor = next(filter(holds_resources, live), None)
    if predecessor is None:
        return None
    load = next((load for load in ready if load.node.id == predecessor.node_id), None)
    if load is None:
        return None

    remaining = _subtract_task(view, load, predecessor)
    return Takeover(load, remaining) if Eligibility(group).accepts(remaining) else None


def _subtract_task(view: StoreView, load: NodeLoad, predecessor: Task) -> NodeLoad:
    freed = NodeLoad(load.node)
    freed.add_task(predecessor, task_reservation(task_spec(view, predecessor)))
    return NodeLoad(
        load.node,
        nano_cpus=load.nano_cpus - freed.nano_cpus,
        memory=load.memory - freed.memory,
        tasks=load.tasks - freed.tasks,
        services=load.services - freed.services,
        networks=load.networks,  # both tasks have an address
        ports=load.ports - freed.ports,
        discrete=load.discrete - freed.discrete,
        named=load.named - freed.named,
    )


def shares_predecessor_resources(view: StoreView, task: Task) -> bool:
    """Return whether the task has not started, and an older task of its slot still holds resources on the same node."""
    if task.status.state.order > TaskState.READY.order:
        return False
    return any(
        holds_resources(other) and other.node_id == task.node_id and other.created_at < task.created_at
        for other in view.find(Task, "slot", slot_key(task))
    )
