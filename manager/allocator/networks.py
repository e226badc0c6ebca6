"""What an overlay network needs: subnets out of the cluster's address pool, gateways, a VXLAN id."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_interface, ip_network
from itertools import count
from zlib import crc32

from msgspec.structs import replace

from common.model import IPAM, Cluster, IPAMPool, Network, Node, Task
from manager.allocator.addresses import Subnet
from manager.store.base import View

FIRST_VNI = 4096
_VNI_HASH_RANGE = 1 << 23  # half of those there are: the search goes on behind them
IPV6_POOL = "fd5a:6f61:6c01::/48"
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


def is_network_allocated(network: Network) -> bool:
    return network.spec.driver != "overlay" or bool(network.vni)


def allocate_network(view: View, network: Network) -> Network | None:
    """`network` with all that it needs; None where the address pool is exhausted."""
    used = [*overlay_subnets(view, network.id), *_lingering_subnets(view), *_node_addresses(view)]
    wanted = list(network.spec.ipam.config) if network.spec.ipam else []
    versions = {ip_network(pool.subnet).version for pool in wanted if pool.subnet}
    if 4 not in versions and network.spec.enable_ipv4 is not False:
        wanted.insert(
            0,
            IPAMPool(
                subnet=_first_free_subnet(_default_pools(view), [*used, *_node_local_subnets(view)])
                or _first_free_subnet(_default_pools(view), used)
            ),
        )
    if 6 not in versions and network.spec.enable_ipv6:
        wanted.append(IPAMPool(subnet=_first_free_subnet([(IPV6_POOL, 64)], used)))
    if not all(pool.subnet for pool in wanted):
        return None
    given = network.spec.ipam or IPAM()
    return replace(network, vni=_allocate_vni(view, network), ipam=replace(given, config=[*map(_with_gateway, wanted)]))


def has_subnet_collision(view: View, network: Network) -> bool:
    """Whether an earlier network has one of its subnets: two that are made at the same moment, through any manager, choose the same."""
    own = [ip_network(pool.subnet) for pool in network.ipam.config]
    return any(
        one.version == subnet.version and one.overlaps(subnet)
        for other in view.all(Network)
        if other.version.index < network.version.index and other.spec.driver == "overlay"
        for subnet in (ip_network(pool.subnet) for pool in other.ipam.config)
        for one in own
    )


def overlay_subnets(view: View, but: str = "") -> Iterator[Subnet]:
    """All subnets of the cluster's networks, given or allocated, without those of network `but`."""
    return (subnet for _, subnet in subnets_with_networks(view, but))


def subnets_with_networks(view: View, but: str = "") -> Iterator[tuple[Network, Subnet]]:
    """The same with their networks."""
    for network in view.all(Network):
        pools = network.ipam.config or (network.spec.ipam.config if network.spec.ipam else [])
        if network.id != but and network.spec.driver == "overlay":
            yield from ((network, ip_network(pool.subnet)) for pool in pools if pool.subnet)


def _lingering_subnets(view: View) -> Iterator[Subnet]:
    """Subnets of networks that were removed, but whose tasks still stop: nodes have them until then."""
    for id in view.sizes(Task, "network"):
        if view.get(Network, id) is None:
            task = next((task for task in view.find(Task, "network", id) if not task.status.state.terminal), None)
            attached = (a for a in task.networks_attachments if a.network_id == id) if task else ()
            yield from (ip_interface(address).network for one in attached for address in one.addresses)


def _node_addresses(view: View) -> Iterator[Subnet]:
    """Addresses by which nodes are reached."""
    for node in view.all(Node):
        for address in (node.status.addr, node.manager_status.addr.rpartition(":")[0] if node.manager_status else ""):
            with suppress(ValueError):  # none, or a name
                yield ip_network(address.strip("[]"))


def _node_local_subnets(view: View) -> Iterator[Subnet]:
    """The subnets that nodes' machines are in: other machines there should not be taken for containers. And those of the nodes' own
    networks, beside which the cluster's could not be there."""
    return (
        ip_network(subnet)
        for node in view.all(Node)
        for subnet in (*node.description.subnets, *node.description.own_subnets)
    )


def _default_pools(view: View) -> list[tuple[str, int]]:
    cluster = next(iter(view.all(Cluster)), Cluster(id=""))
    return [(pool, cluster.subnet_size) for pool in cluster.default_addr_pool]


def _first_free_subnet(pools: list[tuple[str, int]], used: list[Subnet]) -> str:
    """The first subnet of the pools that overlaps with none in `used`; "" where there is none."""
    for pool, size in pools:
        network = ip_network(pool)
        step = 1 << (network.max_prefixlen - size)
        start, end = int(network.network_address), int(network.broadcast_address)
        inside = sorted(
            (int(s.network_address), int(s.broadcast_address)) for s in used if s.version == network.version
        )
        for low, high in inside:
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
    wanted = network.spec.options.get(VNI_OPTION, "").split(",")[0]
    if wanted:
        return int(wanted)
    # By the network's id, so that it is no other's that was removed a moment ago and that nodes still have.
    used, first = {other.vni for other in view.all(Network)}, crc32(network.id.encode()) % _VNI_HASH_RANGE
    return next(vni for vni in count(FIRST_VNI + first) if vni not in used)
