"""Predicts which services a drain stops, by looking for a node for each task with the scheduler's rules."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from common.model import Node, Service, Task
from common.specs.docker_socket import find_socket_directory, is_docker_socket_mount
from manager.api.cluster.drain_plan import DrainPlan
from manager.scheduling.scheduler.eligibility import Eligibility, TaskGroup
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.platform_stops import suggest_platform_change
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache, task_reservation
from manager.state.constraints import format_platform
from manager.state.lookup import node_name
from manager.state.tasks.silent_tasks import is_live_task
from manager.state.tasks.slots import can_keep_tasks, has_job_mode
from manager.store.base import StoreView

_TEMPORARY = frozenset((Obstacle.NEIGHBOR,))  # a sidecar group moves as a whole; DrainPlan has moved the volumes


def describe_drain_stops(view: StoreView, node: Node, drained_with: Sequence[Node] = ()) -> Iterator[str]:
    """Yield a warning for each service that would stop, lose tasks or leave its containers behind if the node were drained."""
    tasks_by_service: defaultdict[str, list[Task]] = defaultdict(list)
    for task in filter(is_live_task, view.find(Task, "node", node.id)):
        tasks_by_service[task.service_id].append(task)
    services = [each for id in tasks_by_service if (each := view.get(Service, id)) and not has_job_mode(each)]
    if not services:
        return

    view = DrainPlan(view, [node, *(other for other in drained_with if other.id != node.id)]).view
    loads = [load for load in NodeLoadCache().node_loads(view) if load.node.id != node.id]
    for service in sorted(services, key=lambda service: service.spec.name):
        if warning := _describe_stop(view, service, tasks_by_service[service.id], node, loads):
            yield warning


def _describe_stop(view: StoreView, service: Service, tasks: list[Task], node: Node, loads: list[NodeLoad]) -> str:
    name = service.spec.name
    elsewhere = sum(_stays_elsewhere(view, task, node) for task in view.find(Task, "service", service.id))
    if not tasks[0].slot:
        return "" if elsewhere else f"service {name} would stop, because it is global and runs on no other node"

    reasons = [reason for task in tasks if (reason := _place_successor(view, service, task, node, loads))]
    total = len(tasks) + elsewhere
    if not reasons:
        return _describe_abandoned_containers(service, node)
    if len(reasons) == total:
        return f"service {name} would stop, because {reasons[0]}"
    return f"service {name} would lose {len(reasons)} of its {total} tasks, because {reasons[0]}"


def _describe_abandoned_containers(service: Service, node: Node) -> str:
    """The managers do not know a node's standalone containers, so every service that could have created one is named."""
    container = service.spec.task_template.container_spec
    if container is None or not (
        any(map(is_docker_socket_mount, container.mounts)) or find_socket_directory(container.mounts)
    ):
        return ""
    return (
        f"service {service.spec.name} would move, but any containers and volumes that it has created through Docker's socket "
        f"stay on node {node_name(node)}, where it cannot reach them. If it needs them, constrain it to that node"
    )


def _place_successor(view: StoreView, service: Service, task: Task, node: Node, loads: list[NodeLoad]) -> str:
    """Add the task's successor to the load of a node that accepts it, and return "". Else return why none does."""
    template = service.spec.task_template
    group = TaskGroup(view, task, template)
    eligibility = Eligibility(group, _TEMPORARY)
    if load := next(filter(eligibility.accepts, loads), None):
        load.add_task(task, task_reservation(template))
        return ""

    if not loads:
        return "the cluster has no other node"
    if group.own_pin:
        return group.own_pin.reason
    if remedy := suggest_platform_change(group, node):
        return f"no other node that accepts it has its platform {format_platform(node.description.platform)}: {remedy}"
    return f"it cannot be scheduled elsewhere: {Eligibility(group, _TEMPORARY).explain_rejection(loads)}"


def _stays_elsewhere(view: StoreView, task: Task, node: Node) -> bool:
    return is_live_task(task) and task.node_id != node.id and can_keep_tasks(view.get(Node, task.node_id))
