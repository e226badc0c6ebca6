"""Checks that every node can serve the health URL on a port."""

from __future__ import annotations

from common.errors import Conflict, InvalidArgument
from common.model import Node, Service
from common.specs.route_checks import MAX_PORT
from manager.scheduling.allocator.services import DYNAMIC_PORTS
from manager.state.lookup import node_name
from manager.store.base import StoreView
from manager.validation.references import reserved_ports


def check_health_port(view: StoreView, port: int) -> None:
    """Raise InvalidArgument or Conflict. A node reports a conflict with one of its own processes later."""
    if not 1 <= port <= MAX_PORT:
        raise InvalidArgument(f"invalid health port {port}: use 1 to {MAX_PORT}, or 0 to disable it")
    if owner := _find_owner(view, port):
        raise Conflict(f"port {port} is already in use by {owner}: choose another health port")


def _find_owner(view: StoreView, port: int) -> str:
    if port in DYNAMIC_PORTS:
        return f"the cluster for automatically published ports ({DYNAMIC_PORTS[0]} to {DYNAMIC_PORTS[-1]})"
    for service in view.find(Service, "port", f"{port}/tcp"):
        return f"service {service.spec.name}"
    for node in view.all(Node):
        if port in node.description.proxy_listen.ports:
            return f"the proxy on node {node_name(node)}"
    for protocol, number, purpose in reserved_ports(view, wireguard_enabled=False):
        if (protocol, number) == ("tcp", port):
            return f"the cluster for {purpose}"
    return ""
