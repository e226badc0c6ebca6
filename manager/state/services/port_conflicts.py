"""Detects and describes conflicts between a service's published ports and other processes on a node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from common.model import Node, PortConfig, Service
from common.protocol.used_ports import REGISTRY_OWNER, is_port_owner_a_container
from manager.state.lookup import node_name
from manager.state.services.released_ports import has_released_ports
from manager.store.base import StoreView
from manager.store.indices import port_key

UNKNOWN_HOLDER = "another process"


def has_single_live_node(view: StoreView) -> bool:
    """Return whether at most one node is up, so that no other node could route to a service."""
    return view.count(Node) - view.size(Node, "state", "down") <= 1


def are_ports_awaited(node: Node, ports: Iterable[str]) -> bool:
    """Return whether all of the ports are free, and left to host processes that may be restarting."""
    return set(ports) <= set(node.description.awaited_ports)


def describe_port_conflict(view: StoreView, node: Node, ports: Iterable[str], holder: str = UNKNOWN_HOLDER) -> str:
    """Describe a port conflict and its remedy or effect. `ports` have the form "22/tcp"."""
    ports = [*ports]
    if holder == UNKNOWN_HOLDER and are_ports_awaited(node, ports):
        return (
            f"port {', '.join(ports)} on node {node_name(node)} is free, but the node waits five minutes for the process that "
            "used it to return: to take the port now, restart or deploy the service"
        )

    conflict = f"port {', '.join(ports)} on node {node_name(node)} is in use by {holder}"
    if has_single_live_node(view):
        return f"{conflict}, and no other node is available: publish a different port, or {_suggest_remedy(holder)}"
    if is_port_owner_a_container(holder):
        return f"{conflict}: the port now routes to the service instead"
    return f"{conflict}: the service is reachable through the other nodes"


def _suggest_remedy(holder: str) -> str:
    if holder == REGISTRY_OWNER:
        return "change the port in the daemon's --registry setting"
    return "remove the container" if is_port_owner_a_container(holder) else "move that process to another port"


def find_port_conflicts(
    view: StoreView, ports: Iterable[PortConfig], holders: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield (port, holder) for each ingress port that is in use on this node and that no service holds."""
    for port in ports:
        if (
            port.publish_mode == "ingress"
            and (key := port_key(port)) in holders
            and all(has_released_ports(view, service) for service in view.find(Service, "port", key))
        ):
            yield key, holders[key]


def check_port_reachability(view: StoreView, service: Service) -> tuple[str, bool]:
    """Describe the service's first port conflict, if any, and return whether that conflict affects every node."""
    for port in service.endpoint.ports:
        if port.publish_mode == "ingress" and (nodes := view.find(Node, "taken", port_key(port))):
            others = view.count(Node) - view.size(Node, "state", "down") - len(nodes)
            return describe_port_conflict(view, nodes[0], [port_key(port)]), others <= 0
    return "", False
