"""Advises on a service that cannot leave a node because no other one has its platform."""

from __future__ import annotations

from common.model import Node
from manager.scheduling.scheduler.eligibility import MOVABLE, Eligibility, TaskGroup
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.constraints import format_platform

_TEMPORARY = MOVABLE | {Obstacle.CAPACITY, Obstacle.PIN}  # a drain moves anonymous volumes
_PLATFORM_OBSTACLES = frozenset((Obstacle.IMAGE_PLATFORM, Obstacle.DECLARED_PLATFORM))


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
