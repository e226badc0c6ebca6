"""Finds what ties the tasks of colocated volumes to their primary, so that a failover would lose writes and still not start them.

The failover decision (manager/loops/volumes/failover_decision.py) applies these rules to the data that exists. `plan` and `status`
apply them to the data that a stack declares (manager/stacks/volumes/failover_blockers.py). The data of a job or a stopped service
that only reads a volume does not tie it (manager/state/volumes/idle_readers.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from common.model import Node, TaskSpec, VolumePlacement
from manager.scheduling.scheduler.eligibility import VolumeGroup
from manager.scheduling.scheduler.filters import external_volumes
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.pins import list_volume_anchors
from manager.scheduling.scheduler.replicas import failover_candidates, failover_eligibility
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.volumes.slot_pins import repin_command
from manager.state.volumes.volumes import (
    desired_placement_spec,
    has_replica,
    is_node_ready,
    may_start_empty,
    nodes_with_volume,
)
from manager.store.base import StoreView


def declares_failover(view: StoreView, name: str) -> bool:
    """Return whether the volume's services ask for a replica, or for an empty volume, to replace a failed primary."""
    spec = desired_placement_spec(view, name)
    return spec is not None and bool(spec.copies or spec.reprovision)


def find_lone_external_volumes(view: StoreView, template: TaskSpec) -> Iterator[tuple[str, Node]]:
    """Yield the task's external volumes that only one node has, and will ever have, with that node."""
    for name in external_volumes(template):
        if view.size(Node, "volume", name) == 1 and not declares_failover(view, name):
            yield name, view.find(Node, "volume", name)[0]


def describe_failover_tie(view: StoreView, volumes: Sequence[VolumePlacement]) -> str:
    """Explain why the tasks of these volumes, whose primary is down, could not start elsewhere, and what a user can do. Or return ""."""
    for placement in volumes:
        if tie := _describe_volume_tie(view, placement) or _describe_anchor(view, placement):
            return tie
    return _describe_external_volume(view, volumes)


def _describe_volume_tie(view: StoreView, placement: VolumePlacement) -> str:
    name = placement.spec.name
    if may_start_empty(view, placement):
        return ""
    if not has_replica(view, placement):
        if not nodes_with_volume(view, name, ""):
            return ""  # it was never created
        return _with_remedy(f"volume {name} has no replica", f"shoal volume choose {name} NODE --empty")
    if not placement.replicas:
        return (
            f"the primary no longer replicates volume {name}, so it does not stop its tasks. To use an old replica, "
            f"make sure that the node is off, and run `shoal volume choose {name} NODE`"
        )
    if not any(failover_candidates(view, placement, {})):
        return _describe_unsuitable_replicas(view, placement)
    return ""


def _describe_unsuitable_replicas(view: StoreView, placement: VolumePlacement) -> str:
    problem = f"no node with a replica of volume {placement.spec.name} has the"
    eligibility = failover_eligibility(view, placement)
    nodes = filter(None, (view.get(Node, id) for id in placement.replicas))
    if any(eligibility.find_obstacle(NodeLoad(node)) is Obstacle.EXTERNAL_VOLUME for node in nodes):
        remedy = "Start the node, or create them on a node with a replica"
        return _describe_external_volume(view, [placement]) or f"{problem} external volumes of its services. {remedy}"
    return f"{problem} placement constraints and host paths of its services. Start the node, or change those"


def _describe_anchor(view: StoreView, placement: VolumePlacement) -> str:
    """A pin on a ready node ties nothing, even if that node has no replica: the volume moves there after the failover."""
    for service, pin, data in list_volume_anchors(view, placement.spec.name):
        if not is_node_ready(view, pin.node_id):
            command = repin_command(view, service.spec.name, pin)
            return _with_remedy(f"{data} of service {service.spec.name} has no replica", command)
    return ""


def _describe_external_volume(view: StoreView, volumes: Sequence[VolumePlacement]) -> str:
    primaries = {placement.primary for placement in volumes}
    groups = (VolumeGroup(view, placement, with_idle_readers=False) for placement in volumes)
    services = {service.id: service for group in groups for service in group.services}
    for service in services.values():
        for name, node in find_lone_external_volumes(view, service.spec.task_template):
            if node.id in primaries:
                return f"no other node has external volume {name}. Start the node, or create that volume on the others"
    return ""


def _with_remedy(problem: str, command: str) -> str:
    return f"{problem}. Start the node, or run `{command}` to continue without that data"
