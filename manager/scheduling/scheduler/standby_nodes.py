"""Selects the nodes that keep the image of a stateless `shoal up` service, whether or not its stack has a replicated volume.

Rendezvous hashing spreads the stacks over the nodes, and a node that joins or leaves changes at most one node of each selection.
"""

from __future__ import annotations

from hashlib import sha256
from itertools import islice

from common.compose.runtime_policy import runtime_policy
from common.model import Node, Service
from common.net.registry_address import LOOPBACK_REGISTRY
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.images.standby import standby_group
from manager.store.base import StoreView

STANDBY_NODE_COUNT = 3  # so that tasks can still be spread after one of them fails


def needs_standby_nodes(service: Service) -> bool:
    container = service.spec.task_template.container_spec
    if container is None or container.pull_policy == "never":
        return False
    if LOOPBACK_REGISTRY.match(container.image.partition("/")[0]):
        return False  # the cluster's registry has its own replicas
    return runtime_policy(service.spec.labels).is_deployed_with_project


def can_stand_by(node: Node) -> bool:
    return node.status.state != "down" and node.spec.availability == "active"


def standby_rank(service: Service, node_id: str) -> bytes:
    return sha256(f"{standby_group(service)}/{node_id}".encode()).digest()


def select_standby_nodes(view: StoreView, service: Service, lost_node_id: str = "") -> list[str]:
    """Return node IDs by rank. With `lost_node_id`, return the selection from before that node failed."""
    if not needs_standby_nodes(service):
        return []
    nodes = [node for node in view.all(Node) if can_stand_by(node) or node.id == lost_node_id]
    nodes.sort(key=lambda node: standby_rank(service, node.id))
    eligible = (node.id for node in nodes if node_satisfies_placement(node, service.spec.task_template))
    return [*islice(eligible, STANDBY_NODE_COUNT)]
