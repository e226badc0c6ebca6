"""Allocates each node's address on the ingress network, and reports per-node network problems.

The routing mesh uses that address to reach tasks on other nodes and to receive their replies.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from msgspec.structs import replace

from common.model import Network, NetworkAttachment, Node, Service
from common.specs.subnet_warnings import describe_overlap
from manager.scheduling.allocator.addresses import AddressAllocator, Subnet
from manager.scheduling.allocator.networks import subnets_with_networks
from manager.scheduling.allocator.services import find_ingress_network
from manager.state.services.port_conflicts import describe_port_conflict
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
    addresses = NodeAddressChecker(view)
    errors = {}
    for node in view.all(Node):
        warnings = [*addresses.find_warnings(node)]
        if node.description.taken_ports:
            warnings.append(describe_port_conflict(view, node, node.description.taken_ports))
        errors[node.id] = "; ".join(warnings)
    return errors


class NodeAddressChecker:
    """Finds the address problems of nodes in one view. Work that many nodes share is done only once."""

    def __init__(self, view: StoreView) -> None:
        self._view = view
        self._overlaps: dict[str, str] = {}  # warnings by host subnet

    def find_warnings(self, node: Node) -> Iterator[str]:
        """Report host subnets that overlap an overlay network, and a lack of ingress addresses."""
        for cidr in node.description.subnets:
            if cidr not in self._overlaps:
                self._overlaps[cidr] = describe_overlap(cidr, self._overlays)
            if self._overlaps[cidr]:
                yield self._overlaps[cidr]

        if self._ingress and _lacks_address(node, self._ingress) and self._is_ingress_exhausted:
            yield (
                f"no available addresses on network {self._ingress.spec.name}: this node's published ports route only to its own "
                "tasks; remove tasks, or recreate the network with a larger subnet"
            )

    @cached_property
    def _overlays(self) -> list[tuple[str, Subnet]]:
        return [(network.spec.name, subnet) for network, subnet in subnets_with_networks(self._view)]

    @cached_property
    def _ingress(self) -> Network | None:
        return _active_ingress_network(self._view)

    @cached_property
    def _is_ingress_exhausted(self) -> bool:
        return self._ingress is not None and not AddressAllocator(self._view, self._ingress).allocate()


def _active_ingress_network(view: StoreView) -> Network | None:
    """Return the ingress network if any service uses it."""
    network = find_ingress_network(view)
    used = network is not None and network.ipam.config and view.find(Service, "network", network.id)
    return network if used else None


def _nodes_without_address(view: StoreView, network: Network) -> list[Node]:
    return [node for node in view.all(Node) if _lacks_address(node, network)]


def _lacks_address(node: Node, network: Network) -> bool:
    return all(attachment.network_id != network.id for attachment in node.attachments)
