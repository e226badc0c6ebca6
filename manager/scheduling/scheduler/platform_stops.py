"""Finds the services that cannot leave a node because no other one has their platform."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Node, Service, Task
from manager.scheduling.scheduler.eligibility import MOVABLE, Eligibility, TaskGroup
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.constraints import format_platform
from manager.state.tasks.slots import has_job_mode, should_task_run
from manager.store.base import StoreView

_TEMPORARY = MOVABLE | {Obstacle.CAPACITY, Obstacle.PIN}  # a drain moves anonymous volumes
_PLATFORM_OBSTACLES = frozenset((Obstacle.IMAGE_PLATFORM, Obstacle.DECLARED_PLATFORM))


def describe_platform_stops(view: StoreView, node: Node) -> Iterator[str]:
    """Yield a warning for each service that a drain of the node would stop for its platform."""
    live = (task for task in view.find(Task, "node", node.id) if not task.status.state.terminal)
    tasks = {task.service_id: task for task in live if should_task_run(task)}
    services = filter(None, (view.get(Service, id) for id in tasks))
    for service in sorted(services, key=lambda service: service.spec.name):
        if has_job_mode(service):
            continue
        if remedy := suggest_platform_change(TaskGroup(view, tasks[service.id], service.spec.task_template), node):
            yield (
                f"service {service.spec.name} would stop, because no other node that accepts it has its platform "
                f"{format_platform(node.description.platform)}: {remedy}"
            )


def suggest_platform_change(group: TaskGroup, node: Node) -> str:
    """Say how the group could leave the node, if only its platform prevents that. Else return ""."""
    eligibility = Eligibility(group, _TEMPORARY)
    on_any_platform = Eligibility(group, _TEMPORARY | _PLATFORM_OBSTACLES)
    first: NodeLoad | None = None
    for load in (NodeLoad(other) for other in group.view.all(Node) if other.id != node.id):
        if eligibility.accepts(load):
            return ""
        if first is None and on_any_platform.accepts(load):
            first = load

    if first is None:
        return ""
    if eligibility.find_obstacle(first) is Obstacle.DECLARED_PLATFORM:
        return "remove `platform` from the compose file, and deploy it"
    platform = format_platform(first.node.description.platform)
    return f"deploy an image for {platform}. If it has `build`, set `platform: {platform}` and run `shoal up`"
