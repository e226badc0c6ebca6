"""Records a node's reports about the shutdown of its host. worker/agent/shutdown.py describes the steps."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Node, VolumePlacement
from common.model.node import NodeShutdown
from common.protocol.wire import ShutdownReport
from manager.store.base import StoreView


def with_shutdown_report(view: StoreView, node: Node, report: ShutdownReport) -> Node:
    """Return the node with its shutdown recorded. An evacuation that has ended never resumes."""
    previous = node.status.shutdown or NodeShutdown(evacuating=True)
    has_receiver = any(other.id != node.id and other.status.is_in_service for other in view.all(Node))
    evacuating = report.can_wait and previous.evacuating and has_receiver
    loses_quorum = previous.loses_quorum or not keeps_quorum_without(view, node.id)
    own_volumes = {placement.spec.name for placement in view.find(VolumePlacement, "primary", node.id)}
    final_syncs = {name: taken_at for name, taken_at in report.final_syncs.items() if name in own_volumes}

    shutdown = NodeShutdown(evacuating=evacuating, loses_quorum=loses_quorum, final_syncs=final_syncs)
    return replace(node, status=replace(node.status, shutdown=shutdown))


def keeps_quorum_without(view: StoreView, node_id: str) -> bool:
    managers = view.find(Node, "role", "manager")
    remaining = [node for node in managers if node.id != node_id and node.status.is_in_service]
    return 2 * len(remaining) > len(managers)
