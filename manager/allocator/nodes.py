"""The nodes' own addresses on the ingress network: by them a published port reaches tasks on other nodes, and answers come back."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from msgspec.structs import replace

from common.model import Network, NetworkAttachment, Node, Service
from manager.allocator.addresses import AddressAllocator, Subnet
from manager.allocator.networks import subnets_with_networks
from manager.allocator.services import find_ingress_network
from manager.state.ports import describe_port_conflict
from manager.store.base import Put, View


def allocate_ingress_addresses(view: View) -> Iterator[Put]:
    """An address for each node that has none, as soon as a service is on the network; none where they are exhausted.

    Until its node is removed, or the network is another one.
    """
    network = _active_ingress_network(view)
    if network is None or not (waiting := _nodes_without_address(view, network)):
        return
    free = AddressAllocator(view, network)
    for node in sorted(waiting, key=lambda node: node.id):
        if addresses := free.allocate():
            yield Put(replace(node, attachments=[NetworkAttachment(network_id=network.id, addresses=addresses)]))


def node_network_errors(view: View) -> dict[str, str]:
    """By node: a sentence about what keeps the cluster's networks from working there."""
    found = [subnet_overlap_warnings(view), ingress_exhaustion_warnings(view), _port_conflicts(view)]
    return {node.id: "; ".join(told[node.id] for told in found if node.id in told) for node in view.all(Node)}


def _port_conflicts(view: View) -> dict[str, str]:
    return {
        node.id: describe_port_conflict(view, node, node.description.taken_ports)
        for node in view.all(Node)
        if node.description.taken_ports
    }


def subnet_overlap_warnings(view: View) -> dict[str, str]:
    """By node: a sentence about its machine's subnet, where a network has it too.

    Such nodes came, or their machines moved, when the network had its subnet already. Many are in the same few ones.
    """
    nearby = {text for node in view.all(Node) for text in node.description.subnets}
    given = list(subnets_with_networks(view)) if nearby else []
    met = {text: found for text in nearby if (found := _describe_overlap(text, given))}
    return {node.id: met[text] for node in view.all(Node) for text in node.description.subnets if text in met}


def _describe_overlap(nearby: str, given: Iterable[tuple[Network, Subnet]]) -> str:
    for network, subnet in given:
        if subnet.overlaps(ip_network(nearby)):
            return (
                f"this node's machine is in {nearby}, and network {network.spec.name} has {subnet}: not all of both is reached from here; "
                "create the network again with another subnet"
            )
    return ""


def ingress_exhaustion_warnings(view: View) -> dict[str, str]:
    """By node: a sentence about what it means that no address is left for it. Empty as long as there are any."""
    network = _active_ingress_network(view)
    if (
        network is None
        or not (waiting := _nodes_without_address(view, network))
        or AddressAllocator(view, network).allocate()
    ):
        return {}
    text = (
        f"no address is free on network {network.spec.name}: published ports of this node lead to its own tasks only; "
        "remove tasks, or create the network again with a larger subnet"
    )
    return {node.id: text for node in waiting}


def _active_ingress_network(view: View) -> Network | None:
    """The ingress network, where a service is on it."""
    network = find_ingress_network(view)
    used = network is not None and network.ipam.config and view.find(Service, "network", network.id)
    return network if used else None


def _nodes_without_address(view: View, network: Network) -> list[Node]:
    return [node for node in view.all(Node) if all(a.network_id != network.id for a in node.attachments)]
