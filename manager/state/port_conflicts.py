"""Detects and describes conflicts between a service's published ports and other processes on a node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from common.model import Node, PortConfig, Service
from common.protocol.used_ports import REGISTRY_OWNER, is_container_owner
from manager.state.lookup import node_name
from manager.store.base import View
from manager.store.indices import port_key

UNKNOWN_HOLDER = "another program"


def has_single_live_node(view: View) -> bool:
    """Return whether at most one node is up, so that no other node could route to a service."""
    return view.count(Node) - view.size(Node, "state", "down") <= 1


def describe_port_conflict(view: View, node: Node, ports: Iterable[str], who: str = UNKNOWN_HOLDER) -> str:
    """Describe a port conflict and its remedy or effect. `ports` have the form "22/tcp", and `who` is their holder."""
    has = f"{who} uses port {', '.join(ports)} on node {node_name(node)}"
    if has_single_live_node(view):
        return f"{has}, the only one: publish another port, or {_suggest_remedy(who)}"
    if is_container_owner(who):
        return f"{has}: from now on it leads to the service there"
    return f"{has}: the other nodes lead to the service"


def _suggest_remedy(who: str) -> str:
    if who == REGISTRY_OWNER:
        return "start the daemon with --registry localhost:5001"
    return "remove it" if is_container_owner(who) else "end it"


def find_port_conflicts(view: View, ports: Iterable[PortConfig], held: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield (port, holder) for each ingress port that is `held` on this node and that no service has published yet."""
    for port in ports:
        if port.publish_mode == "ingress" and (key := port_key(port)) in held and not view.find(Service, "port", key):
            yield key, held[key]


def check_port_reachability(view: View, service: Service) -> tuple[str, bool]:
    """Return a message about the first published port that another process holds on some node, and whether that affects every node."""
    for port in service.endpoint.ports:
        if port.publish_mode == "ingress" and (nodes := view.find(Node, "taken", port_key(port))):
            others = view.count(Node) - view.size(Node, "state", "down") - len(nodes)
            return describe_port_conflict(view, nodes[0], [port_key(port)]), others <= 0
    return "", False
