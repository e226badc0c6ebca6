"""Finds the services that cannot leave a node because no other one has the platform of their image."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import Node, Service, Task
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.constraints import fits_platform, format_platform
from manager.state.tasks.slots import has_job_mode, should_task_run
from manager.store.base import StoreView


def describe_platform_stops(view: StoreView, node: Node) -> Iterator[str]:
    """Yield a warning for each service that a drain of the node would stop for its platform."""
    tasks = (task for task in view.find(Task, "node", node.id) if not task.status.state.terminal)
    ids = {task.service_id for task in tasks if should_task_run(task)}
    services = filter(None, (view.get(Service, id) for id in ids))
    for service in sorted(services, key=lambda service: service.spec.name):
        if not has_job_mode(service) and (other := find_other_platform(view, service, node)):
            yield (
                f"service {service.spec.name} would stop, because no other node that accepts it has its platform "
                f"{format_platform(node.description.platform)}: {suggest_platform_change(other)}"
            )


def find_other_platform(view: StoreView, service: Service, node: Node) -> str:
    """Return a platform with which the service could leave the node, if only its image's platform prevents that. Else return ""."""
    template = service.spec.task_template
    placement = template.placement
    if placement is None or not placement.platforms:
        return ""

    unlimited = replace(template, placement=replace(placement, platforms=[]))
    platform = ""
    for other in view.all(Node):
        is_active = other.status.is_in_service and other.spec.availability == "active"
        if other.id == node.id or not is_active or not node_satisfies_placement(other, unlimited):
            continue
        if fits_platform(other, placement.platforms):
            return ""
        platform = platform or format_platform(other.description.platform)
    return platform


def suggest_platform_change(platform: str) -> str:
    return f"deploy an image for {platform}. If it has `build`, set `platform: {platform}` and run `shoal up`"
