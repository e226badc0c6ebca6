"""Reports the wait of a manager that may be the one cut off. For a stack, that is a notice, because its services report what waits."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task, VolumePlacement
from common.model.node import MAX_CUT_OFF_WAIT
from common.model.volume_placement import FAILOVER_NEVER
from common.protocol.checkup import ERROR, WARNING
from manager.findings.finding import Finding, Kind
from manager.state.lookup import node_name
from manager.state.tasks.silent_tasks import find_silent_tasks, is_live_task
from manager.state.volumes.volumes import (
    explain_volume_pinning,
    find_chosen_node,
    find_volume_placement,
    format_choose_command,
    mounted_volume_names,
    task_mounts_volume,
)
from manager.store.base import StoreView

_DURATION = f"up to {MAX_CUT_OFF_WAIT / 60:.0f} minutes"


def cut_off_finding(node: Node) -> Finding:
    if node.status.may_have_failed:
        text = (
            "this node does not respond, and neither does any other. The manager's own network may have failed, so it waits "
            f"{_DURATION} before it replaces anything but stateless services"
        )
        remedy = "check the manager's network, and whether the other machines are running"
    else:
        text = (
            f"this node does not respond, because the manager has lost its own address. The manager waits {_DURATION} "
            "before it replaces any task, even of a stateless service"
        )
        remedy = "restore the manager's network interface and its address"
    return Finding(Kind.NODE_DOWN, ERROR, node_name(node), text, remedy)


def cut_off_notices(view: StoreView, services: Iterable[Service]) -> Iterator[Finding]:
    """Yield a notice for each node with tasks of these services for which the manager waits."""
    node_ids = {task.node_id for service in services for task in find_silent_tasks(view, service)}
    nodes = filter(None, (view.get(Node, id) for id in node_ids))
    for node in sorted(nodes, key=node_name):
        if node.status.is_cut_off:
            yield cut_off_finding(node)._replace(level=WARNING)


def pending_choice_notices(view: StoreView, placements: Iterable[VolumePlacement]) -> Iterator[Finding]:
    """Yield a notice for each volume that awaits the failover which a user chose, unless a task reports that."""
    for placement in placements:
        if not find_chosen_node(view, placement):
            continue
        name = placement.spec.name
        tasks = filter(is_live_task, view.find(Task, "node", placement.primary))
        if not any(task_mounts_volume(view, task, name) for task in tasks):
            yield Finding(Kind.REPLICAS, WARNING, name, explain_volume_pinning(view, name, (placement.primary,)))


def suggest_failover(view: StoreView, service: Service) -> str:
    """Return how to end the wait for a primary of the service's volumes that is cut off, or "" if no replica is reachable."""
    for name in sorted(mounted_volume_names(view, service)):
        placement = find_volume_placement(view, name)
        primary = view.get(Node, placement.primary) if placement else None
        if placement is None or primary is None or not primary.status.is_cut_off or placement.failover_request:
            continue
        command = format_choose_command(view, placement)
        if not command:
            continue
        if placement.failover_timeout >= FAILOVER_NEVER:
            return f"bring the node back, or make sure that it is off, and run `{command}`"
        return f"bring the node back, or fail over sooner with `{command}`"
    return ""
