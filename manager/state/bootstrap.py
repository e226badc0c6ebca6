"""Creates the initial state of a standalone cluster, on first start and after leaving a swarm. It needs no configuration.

The CA and the join tokens are created later, by `swarm init` (manager/auth/ca/authority.py).
"""

from __future__ import annotations

import platform
from collections.abc import Sequence

from msgspec.structs import replace

from common.errors import Conflict
from common.ids import random_object_id
from common.model import Cluster, Network, NetworkSpec, Node, NodeDescription, NodeSpec, NodeStatus
from common.model.node import ManagerStatus
from common.net.local_addresses import routed_host_subnets
from manager.store.base import Change, PutObject, StoreView

PREDEFINED_LABELS = {"com.docker.swarm.predefined": "true"}


def describe_local_node(*, is_development: bool) -> NodeDescription:
    """Return a minimal description of this node, for use until its worker reports the rest."""
    return NodeDescription(hostname=platform.node(), subnets=routed_host_subnets(), is_development=is_development)


def bootstrap_changes(
    view: StoreView,
    node_id: str,
    pools: Sequence[str],
    description: NodeDescription | None = None,
    ingress_fallback_subnets: Sequence[str] = (),
) -> list[Change]:
    """Return the changes that create any missing initial objects: the cluster, this node as its manager, and the built-in networks.

    Raises Conflict if the view belongs to another cluster.
    """
    check_cluster_membership(view, node_id)
    changes: list[Change] = []
    if not view.count(Cluster):
        cluster = Cluster(
            id=random_object_id(),
            implicit=True,
            default_addr_pool=[*pools],
            ingress_fallback_subnets=[*ingress_fallback_subnets],
        )
        changes += [PutObject(cluster), PutObject(new_ingress_network())]
    if view.get(Node, node_id) is None:
        changes.append(PutObject(replace(new_manager_node(node_id), description=description or NodeDescription())))
    for name, driver in (("bridge", "bridge"), ("host", "host"), ("none", "null")):
        if not view.find(Network, "name", name):
            spec = NetworkSpec(name=name, driver=driver, scope="swarm", labels=PREDEFINED_LABELS)
            changes.append(PutObject(Network(id=random_object_id(), spec=spec)))
    return changes


def check_cluster_membership(view: StoreView, node_id: str) -> None:
    """Raise Conflict if the store holds a cluster that this node is not part of, as can happen with a shared etcd."""
    if view.count(Cluster) and view.get(Node, node_id) is None:
        raise Conflict(
            "the store belongs to another cluster: choose a different --store-prefix, or join that cluster with `shoal swarm join`"
        )


def new_manager_node(node_id: str) -> Node:
    return Node(
        id=node_id,
        spec=NodeSpec(role="manager"),
        was_manager=True,
        status=NodeStatus(state="unknown"),
        manager_status=ManagerStatus(leader=True, reachability="reachable"),
    )


def new_ingress_network() -> Network:
    return Network(
        id=random_object_id(), spec=NetworkSpec(name="ingress", driver="overlay", scope="swarm", ingress=True)
    )


def is_predefined_network(network: Network) -> bool:
    """Return whether this is a node-local network, which services can reference but which is not listed as a cluster network."""
    return network.spec.driver != "overlay"
