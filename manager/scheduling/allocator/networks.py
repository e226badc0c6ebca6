"""Allocates an overlay network's subnets from the cluster's address pool, along with its gateways and VXLAN ID."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_interface, ip_network
from itertools import count
from zlib import crc32

from msgspec.structs import replace

from common.model import IPAM, Cluster, IPAMPool, Network, Node, Task
from manager.scheduling.allocator.addresses import Subnet
from manager.store.base import View

FIRST_VNI = 4096
_VNI_HASH_RANGE = 1 << 23  # half of the VNI space, so that the search can continue past it
IPV6_POOL = "fd5a:6f61:6c01::/48"
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


def is_network_allocated(network: Network) -> bool:
    return network.spec.driver != "overlay" or bool(network.vni)


def allocate_network(view: View, network: Network) -> Network | None:
    """Return the network with its subnets, gateways and VNI allocated, or None if the address pool is exhausted."""
    used = [*overlay_subnets(view, network.id), *_lingering_subnets(view), *_node_addresses(view)]
    pools = list(network.spec.ipam.config) if network.spec.ipam else []
    versions = {ip_network(pool.subnet).version for pool in pools if pool.subnet}
    if 4 not in versions and network.spec.enable_ipv4 is not False:
        pools.insert(
            0,
            IPAMPool(
                subnet=_first_free_subnet(_default_pools(view), [*used, *_node_local_subnets(view)])
                or _first_free_subnet(_default_pools(view), used)
            ),
        )
    if 6 not in versions and network.spec.enable_ipv6:
        pools.append(IPAMPool(subnet=_first_free_subnet([(IPV6_POOL, 64)], used)))
    if not all(pool.subnet for pool in pools):
        return None
    ipam = network.spec.ipam or IPAM()
    return replace(network, vni=_allocate_vni(view, network), ipam=replace(ipam, config=[*map(_with_gateway, pools)]))


def has_subnet_collision(view: View, network: Network) -> bool:
    """Return whether an older network overlaps this one. Networks that are created concurrently can choose the same subnet."""
    subnets = [ip_network(pool.subnet) for pool in network.ipam.config]
    return any(
        candidate.version == subnet.version and candidate.overlaps(subnet)
        for other in view.all(Network)
        if other.version.index < network.version.index and other.spec.driver == "overlay"
        for subnet in (ip_network(pool.subnet) for pool in other.ipam.config)
        for candidate in subnets
    )


def overlay_subnets(view: View, exclude: str = "") -> Iterator[Subnet]:
    """Yield the requested or allocated subnets of all overlay networks, except the network with ID `exclude`."""
    return (subnet for _, subnet in subnets_with_networks(view, exclude))


def subnets_with_networks(view: View, exclude: str = "") -> Iterator[tuple[Network, Subnet]]:
    for network in view.all(Network):
        pools = network.ipam.config or (network.spec.ipam.config if network.spec.ipam else [])
        if network.id != exclude and network.spec.driver == "overlay":
            yield from ((network, ip_network(pool.subnet)) for pool in pools if pool.subnet)


def _lingering_subnets(view: View) -> Iterator[Subnet]:
    """Yield the subnets of deleted networks whose tasks are still stopping, because nodes still use them."""
    for id in view.sizes(Task, "network"):
        if view.get(Network, id) is None:
            task = next((task for task in view.find(Task, "network", id) if not task.status.state.terminal), None)
            attached = (a for a in task.networks_attachments if a.network_id == id) if task else ()
            yield from (ip_interface(address).network for attachment in attached for address in attachment.addresses)


def _node_addresses(view: View) -> Iterator[Subnet]:
    for node in view.all(Node):
        for address in (node.status.addr, node.manager_status.addr.rpartition(":")[0] if node.manager_status else ""):
            with suppress(ValueError):  # empty, or a hostname
                yield ip_network(address.strip("[]"))


def _node_local_subnets(view: View) -> Iterator[Subnet]:
    """Yield the subnets that overlay networks should avoid.

    These are the hosts' subnets, whose other machines would be mistaken for containers, and those of node-local networks, which
    cannot coexist with an overlapping overlay.
    """
    return (
        ip_network(subnet)
        for node in view.all(Node)
        for subnet in (*node.description.subnets, *node.description.local_network_subnets)
    )


def _default_pools(view: View) -> list[tuple[str, int]]:
    cluster = next(iter(view.all(Cluster)), Cluster(id=""))
    return [(pool, cluster.subnet_size) for pool in cluster.default_addr_pool]


def _first_free_subnet(pools: list[tuple[str, int]], used: list[Subnet]) -> str:
    """Return the first subnet in the pools that overlaps nothing in `used`, or "" if there is none."""
    for pool, size in pools:
        network = ip_network(pool)
        step = 1 << (network.max_prefixlen - size)
        start, end = int(network.network_address), int(network.broadcast_address)
        ranges = sorted(
            (int(s.network_address), int(s.broadcast_address)) for s in used if s.version == network.version
        )
        for low, high in ranges:
            if low < start + step and high >= start:
                start += (high - start) // step * step + step
        if start + step - 1 <= end:
            return str(ip_network((start, size)))
    return ""


def _with_gateway(pool: IPAMPool) -> IPAMPool:
    if pool.gateway:
        return pool
    taken = set(pool.auxiliary_addresses.values())
    hosts = ip_network(pool.ip_range or pool.subnet).hosts()
    return replace(pool, gateway=next(str(host) for host in hosts if str(host) not in taken))


def _allocate_vni(view: View, network: Network) -> int:
    requested = network.spec.options.get(VNI_OPTION, "").split(",")[0]
    if requested:
        return int(requested)
    # Start from a hash of the ID, to avoid the VNI of a recently deleted network that nodes may still have.
    used, first = {other.vni for other in view.all(Network)}, crc32(network.id.encode()) % _VNI_HASH_RANGE
    return next(vni for vni in count(FIRST_VNI + first) if vni not in used)
