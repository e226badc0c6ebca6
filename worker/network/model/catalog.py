"""Indexes a node's local and cluster networks by ID and name."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.errors import Conflict, InvalidArgument, NotFound
from worker.network.kernel.rtnl import Subnet
from worker.network.model.live import LiveNetwork


class NetworkCatalog:
    def __init__(self) -> None:
        self._by_id: dict[str, LiveNetwork] = {}

    def __iter__(self) -> Iterator[LiveNetwork]:
        return iter(list(self._by_id.values()))

    def add(self, network: LiveNetwork) -> None:
        """Add the network. `check_name_free` keeps local names unique, but a cluster network may have the same name as a local one."""
        self._by_id[network.id] = network

    def remove(self, network: LiveNetwork) -> None:
        self._by_id.pop(network.id, None)

    def get(self, id: str) -> LiveNetwork | None:
        return self._by_id.get(id)

    def find(self, reference: str) -> LiveNetwork:
        """Find a network by ID, name or ID prefix ("default" is the bridge). Raises NotFound, or InvalidArgument if ambiguous."""
        name = "bridge" if reference == "default" else reference
        present = {id: network for id, network in self._by_id.items() if not network.removing}
        if match := present.get(name) or _find_by_name(name, present.values()):
            return match
        matches = [n for n in present.values() if reference and n.id.startswith(reference)]
        if len(matches) > 1:
            raise InvalidArgument(f"network {reference} is ambiguous ({len(matches)} matches found on ID prefix)")
        if not matches:
            raise NotFound(f"network {reference} not found", ("network", reference))
        return matches[0]

    def check_name_free(self, name: str) -> None:
        if _find_by_name(name, self._by_id.values()):
            raise Conflict(f"network with name {name} already exists", ("network", name))

    def subnets(self) -> Iterator[Subnet]:
        for network in self._by_id.values():
            yield from network.subnets

    def container_networks(self, container_id: str) -> Iterator[LiveNetwork]:
        return (network for network in self if container_id in network.endpoints)


def _find_by_name(name: str, networks: Iterable[LiveNetwork]) -> LiveNetwork | None:
    """Return the network with this name, preferring a local network to a cluster network."""
    return min((n for n in networks if n.name == name), key=lambda network: network.cluster, default=None)
