"""Allocates each node's address on the ingress network, and reports per-node network problems.

The routing mesh uses that address to reach tasks on other nodes and to receive their replies.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from msgspec.structs import replace

from common.model import Network, NetworkAttachment, Node, Service
from manager.scheduling.allocator.addresses import AddressAllocator, Subnet
from manager.scheduling.allocator.networks import subnets_with_networks
from manager.scheduling.allocator.services import find_ingress_network
from manager.state.port_conflicts import describe_port_conflict
from manager.store.base import PutObject, StoreView


def allocate_ingress_addresses(view: StoreView) -> Iterator[PutObject]:
    """Allocate an ingress address to each node that lacks one. Does nothing until a service uses the ingress network.

    Nodes are skipped if the network is exhausted. A node keeps its address until the node is removed or the network is replaced.
    """
    network = _active_ingress_network(view)
    if network is None or not (waiting := _nodes_without_address(view, network)):
        return
    allocator = AddressAllocator(view, network)
    for node in sorted(waiting, key=lambda node: node.id):
        if addresses := allocator.allocate():
            yield PutObject(replace(node, attachments=[NetworkAttachment(network_id=network.id, addresses=addresses)]))


def node_network_errors(view: StoreView) -> dict[str, str]:
    """Return, by node ID, a message about what prevents cluster networking from working on that node."""
    sources = [subnet_overlap_warnings(view), ingress_exhaustion_warnings(view), _port_conflicts(view)]
    return {node.id: "; ".join(errors[node.id] for errors in sources if node.id in errors) for node in view.all(Node)}


def _port_conflicts(view: StoreView) -> dict[str, str]:
    return {
        node.id: describe_port_conflict(view, node, node.description.taken_ports)
        for node in view.all(Node)
        if node.description.taken_ports
    }


def subnet_overlap_warnings(view: StoreView) -> dict[str, str]:
    """Return, by node ID, a warning for each node whose host subnet overlaps an overlay network.

    This happens when a node joins or moves after the subnet was allocated. Many nodes share a subnet, so each subnet is checked
    only once.
    """
    host_subnets = {cidr for node in view.all(Node) for cidr in node.description.subnets}
    overlays = list(subnets_with_networks(view)) if host_subnets else []
    overlaps = {cidr: warning for cidr in host_subnets if (warning := _describe_overlap(cidr, overlays))}
    return {node.id: overlaps[cidr] for node in view.all(Node) for cidr in node.description.subnets if cidr in overlaps}


def _describe_overlap(host_subnet: str, overlays: Iterable[tuple[Network, Subnet]]) -> str:
    for network, subnet in overlays:
        if subnet.overlaps(ip_network(host_subnet)):
            return (
                f"host subnet {host_subnet} overlaps subnet {subnet} of network {network.spec.name}, so some "
                "addresses are unreachable from this node; recreate the network with a different subnet"
            )
    return ""


def ingress_exhaustion_warnings(view: StoreView) -> dict[str, str]:
    """Return, by node ID, a warning for each node that has no ingress address because the network is exhausted."""
    network = _active_ingress_network(view)
    if (
        network is None
        or not (waiting := _nodes_without_address(view, network))
        or AddressAllocator(view, network).allocate()
    ):
        return {}
    text = (
        f"no available addresses on network {network.spec.name}: this node's published ports route only to its own "
        "tasks; remove tasks, or recreate the network with a larger subnet"
    )
    return {node.id: text for node in waiting}


def _active_ingress_network(view: StoreView) -> Network | None:
    """Return the ingress network if any service uses it."""
    network = find_ingress_network(view)
    used = network is not None and network.ipam.config and view.find(Service, "network", network.id)
    return network if used else None


def _nodes_without_address(view: StoreView, network: Network) -> list[Node]:
    return [node for node in view.all(Node) if all(a.network_id != network.id for a in node.attachments)]
