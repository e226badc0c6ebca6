"""Allocates IP addresses on one network. The addresses in use are derived from the view and never stored.

A task holds its address from allocation until its container exits. The search starts after the newest allocation, so that a freed
address is reused as late as possible. It skips the static addresses of services, even of those that have no task yet.

If possible, an IPv6 address ends with its owner's IPv4 address. A container's MAC address is also derived from the IPv4 address,
so a reused address of either family keeps its MAC address and neighbor caches stay valid.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from functools import cache, partial
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import chain, filterfalse

from common.errors import Conflict, Forbidden, InvalidArgument
from common.model import IPAMPool, Network, Node, Service, Task
from common.model.list_index import BY_NETWORK_ID, find_entries
from common.model.network import NetworkStatus, network_status
from common.net.address_numbers import address_to_int
from manager.store.base import StoreView
from manager.store.indices import static_address_key

Subnet = IPv4Network | IPv6Network
_MAX_PAIRED_PREFIX_LENGTH = 96  # leaves 32 bits for an embedded IPv4 address


class AddressPool:
    """Tracks the used addresses of one IPAM pool. Allocated addresses are returned with the subnet's prefix length.

    `is_stored` takes an address in that form, and returns whether an object in the store holds it. `is_static` returns whether a
    service requests an address, which only `allocate_exact` then allocates.
    """

    def __init__(
        self,
        pool: IPAMPool,
        is_stored: Callable[[str], bool] = lambda _: False,
        is_static: Callable[[int], bool] = lambda _: False,
    ) -> None:
        self._is_static = is_static
        self._is_stored = cache(lambda address: is_stored(self._format(address)))  # shared with copies of the pool
        self.subnet: Subnet = ip_network(pool.subnet)
        self.range: Subnet = ip_network(pool.ip_range) if pool.ip_range else self.subnet
        self._low, self._high = int(self.range.network_address), int(self.range.broadcast_address)
        self._subnet_addresses = range(int(self.subnet.network_address), int(self.subnet.broadcast_address) + 1)
        self.allocated = {int(self.subnet.network_address), address_to_int(pool.gateway)}
        self.allocated.update(map(address_to_int, pool.auxiliary_addresses.values()))
        if self.subnet.version == 4:
            self.allocated.add(int(self.subnet.broadcast_address))
        self._cursor = self._low

    def reserve(self, address: int) -> None:
        """Mark the address as used, unless it belongs to another subnet."""
        if address in self._subnet_addresses:
            self.allocated.add(address)

    def resume_after(self, address: int) -> None:
        if self._low <= address < self._high:
            self._cursor = address + 1

    def resume_in_middle(self) -> None:
        self._cursor = (self._low + self._high + 1) // 2

    def contains(self, address: int, version: int) -> bool:
        return self.subnet.version == version and address in self._subnet_addresses

    def allocate_exact(self, address: int) -> str | None:
        """Allocate the given address, which may be outside the pool's range. Return None if it is in use."""
        if address in self.allocated or self._is_stored(address):
            return None
        self.allocated.add(address)
        return self._format(address)

    def _format(self, address: int) -> str:
        return f"{_format_address(address, self.subnet.version)}/{self.subnet.prefixlen}"

    def allocate_ipv6_for_ipv4(self, address: int) -> str | None:
        """Allocate the IPv6 address that embeds this IPv4 address. Return None if it is out of range or in use."""
        first = int(self.subnet.network_address)
        paired = first + address
        fits = self.subnet.version == 6 and self.subnet.prefixlen <= _MAX_PAIRED_PREFIX_LENGTH
        if not fits or not self._low <= paired <= self._high or self._is_static(paired):
            return None
        return self.allocate_exact(paired)

    def allocate(self) -> str | None:
        """Allocate the next free address. Return None if the pool is exhausted."""
        candidates = chain(range(self._cursor, self._high + 1), range(self._low, self._cursor))
        free = filterfalse(self._is_stored, filterfalse(self.allocated.__contains__, candidates))
        if (address := next(filterfalse(self._is_static, free), None)) is None:
            return None
        self._cursor = address + 1 if address < self._high else self._low
        return self.allocate_exact(address)


class AddressAllocator:
    """Allocates addresses on one network. `exclude` is the ID of an attached container whose addresses are treated as free."""

    def __init__(self, view: StoreView, network: Network, *, exclude: str = "") -> None:
        self.network = network
        is_stored = partial(_is_address_used, view, network.id, exclude)
        is_static = partial(_is_static_address, view, network.id)
        self._pools = [AddressPool(pool, is_stored, is_static) for pool in network.ipam.config if pool.subnet]
        newest = next(view.latest(Task, "network", network.id), None)
        for text in _task_addresses(newest, network.id) if newest else ():
            for pool in self._pools:
                pool.resume_after(address_to_int(text))

    def fork(self) -> AddressAllocator:
        """Return a copy whose allocations do not affect this allocator."""
        forked = copy(self)
        forked._pools = [*map(copy, self._pools)]
        for pool in forked._pools:
            pool.allocated = pool.allocated.copy()
        return forked

    def resume_in_middle(self) -> None:
        for pool in self._pools:
            pool.resume_in_middle()

    def allocate(self) -> list[str] | None:
        """Allocate one address per address family of the network. Return None if any family is exhausted."""
        families = self._pools_by_family()
        allocated: dict[int, str] = {}
        for version in families:
            if address := self._allocate_in_family(version, allocated):
                allocated[version] = address
        return list(allocated.values()) if allocated and len(allocated) == len(families) else None

    def allocate_requested(self, requested: Sequence[str]) -> list[str]:
        """Allocate the requested addresses (given without prefix length), and a free address for each remaining family.

        Raises InvalidArgument if an address is in none of the subnets, Forbidden if it is in use, and Conflict if a family is
        exhausted.
        """
        name = self.network.spec.name
        allocated = {6 if ":" in ip else 4: self._allocate_exact(ip) for ip in requested}
        for version in self._pools_by_family():
            if version not in allocated:
                if not (address := self._allocate_in_family(version, allocated)):
                    raise Conflict(
                        f"no available addresses on network {name}: remove containers or use a larger subnet"
                    )
                allocated[version] = address
        return list(allocated.values())

    def _allocate_in_family(self, version: int, allocated: Mapping[int, str]) -> str | None:
        """Allocate a free address of one family. For IPv6, prefer the address paired with the IPv4 address in `allocated`."""
        pools = self._pools_by_family()[version]
        if version == 6 and 4 in allocated:
            paired = (pool.allocate_ipv6_for_ipv4(address_to_int(allocated[4])) for pool in pools)
            return next(filter(None, paired), None) or _allocate_from_pools(pools)
        return _allocate_from_pools(pools)

    def _allocate_exact(self, address: str) -> str:
        number, version = address_to_int(address), 6 if ":" in address else 4
        pool = next((pool for pool in self._pools if pool.contains(number, version)), None)
        if pool is None:
            raise InvalidArgument(f"invalid address {address}: It does not belong to any of this network's subnets")
        allocated = pool.allocate_exact(number)
        if allocated is None:
            raise Forbidden(f"Address already in use: {address}")
        return allocated

    def _pools_by_family(self) -> dict[int, list[AddressPool]]:
        families: dict[int, list[AddressPool]] = {}
        for pool in sorted(self._pools, key=lambda pool: pool.subnet.version):
            families.setdefault(pool.subnet.version, []).append(pool)
        return families


def _allocate_from_pools(pools: Iterable[AddressPool]) -> str | None:
    return next(filter(None, (pool.allocate() for pool in pools)), None)


def count_addresses(view: StoreView, network: Network) -> NetworkStatus:
    """Count the used and free addresses. Unlike an allocation, this scans everything on the network."""
    pools = [AddressPool(pool) for pool in network.ipam.config if pool.subnet]
    for address in map(address_to_int, _used_addresses(view, network.id, "network", network.id)):
        for pool in pools:
            pool.reserve(address)
    return network_status(pools)


def _is_address_used(view: StoreView, network_id: str, exclude: str, address: str) -> bool:
    return address in _used_addresses(view, network_id, "address", address, exclude)


def _is_static_address(view: StoreView, network_id: str, address: int) -> bool:
    return bool(view.size(Service, "static_address", static_address_key(network_id, address)))


def _used_addresses(view: StoreView, network_id: str, index: str, key: str, exclude: str = "") -> Iterator[str]:
    """Yield the addresses on the network that the objects under this index key hold."""
    for service in view.find(Service, index, key):
        for vip in find_entries(service.endpoint.virtual_ips, BY_NETWORK_ID, network_id):
            yield vip.addr
    for task in view.find(Task, index, key):
        if not task.status.state.terminal:
            yield from _task_addresses(task, network_id)
    for node in view.find(Node, index, key):
        for guest in node.attached_containers:
            if guest.network_id == network_id and guest.container_id != exclude:
                yield from guest.addresses
        for attachment in node.attachments:
            if attachment.network_id == network_id:
                yield from attachment.addresses


def _task_addresses(task: Task, network_id: str) -> Iterable[str]:
    return (
        address for a in find_entries(task.networks_attachments, BY_NETWORK_ID, network_id) for address in a.addresses
    )


def _format_address(number: int, version: int) -> str:
    if version == 4:
        return socket.inet_ntop(socket.AF_INET, number.to_bytes(4, "big"))
    return socket.inet_ntop(socket.AF_INET6, number.to_bytes(16, "big"))
