"""Allocates an overlay network's subnets from the cluster's address pool, along with its gateways and VXLAN ID."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPV4LENGTH, ip_interface, ip_network
from itertools import chain, count
from zlib import crc32

from msgspec.structs import replace

from common.model import IPAM, Cluster, IPAMPool, Network, Node, Task
from common.text.addresses import split_address
from manager.scheduling.allocator.addresses import Subnet
from manager.store.base import StoreView

FIRST_VNI = 4096
_VNI_HASH_RANGE = 1 << 23  # half of the VNI space, so that the search can continue past it
_LAN_PREFIX_LENGTH = 16
# 8,189 addresses: one per node, and five each for 1,000 services that update two replicas, with room to spare
_INGRESS_PREFIX_LENGTH = 19
_INGRESS_SHARE_BITS = 3  # the ingress network takes at most an eighth of a pool
IPV6_POOL = "fd5a:6f61:6c01::/48"
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


def is_network_allocated(network: Network) -> bool:
    return network.spec.driver != "overlay" or bool(network.vni)


def allocate_network(view: StoreView, network: Network) -> Network | None:
    """Return the network with its subnets, gateways and VNI allocated, or None if the address pool is exhausted."""
    return next(allocate_networks(view, [network]), None)


def allocate_networks(view: StoreView, networks: Sequence[Network]) -> Iterator[Network]:
    """Yield the networks with their subnets, gateways and VNIs allocated, omitting those for which no subnet is left."""
    if not networks:
        return
    used = _used_subnets(view, networks)
    local = [*_node_local_subnets(view)]
    # A VPN may route the whole pool. Smaller subnets, such as the nodes' LANs, are then still avoided if possible.
    small = [subnet for subnet in local if subnet.prefixlen >= _LAN_PREFIX_LENGTH]
    default_pools = _default_pools(view)
    # The first subnet is Swarm's ingress network. Using it last gives the other networks the same subnets as on Swarm.
    first = [ip_network((ip_network(pool).network_address, size), strict=False) for pool, size in default_pools[:1]]

    def take_subnets(*avoided: Sequence[Subnet]) -> Iterator[str]:
        return chain.from_iterable(_take_free_subnets(default_pools, used, avoid) for avoid in avoided)

    for_ingress = chain(
        _take_large_subnet(default_pools, used, local),
        _take_free_subnets(_ingress_fallback_pools(view), used, local),
        take_subnets(local),
        _take_large_subnet(default_pools, used, small),
        take_subnets(small, []),
    )
    for_others = take_subnets([*local, *first], local, [*small, *first], small, [])
    ipv6 = _take_free_subnets([(IPV6_POOL, 64)], used)
    vnis = {other.vni for other in view.all(Network)}
    # Ingress comes first, because a search that has begun does not notice the subnets that another one takes.
    for network in sorted(networks, key=lambda network: not network.spec.ingress):
        pools = _complete_pools(network, for_ingress if network.spec.ingress else for_others, ipv6)
        if all(pool.subnet for pool in pools):
            vni = _allocate_vni(network, vnis)
            vnis.add(vni)
            ipam = replace(network.spec.ipam or IPAM(), config=[*map(_with_gateway, pools)])
            yield replace(network, vni=vni, ipam=ipam)


def _used_subnets(view: StoreView, networks: Sequence[Network]) -> list[Subnet]:
    """Return the subnets that are in use, or that one of `networks` requests."""
    ids = {network.id for network in networks}
    used = [subnet for other, subnet in subnets_with_networks(view) if other.id not in ids]
    used += [ip_network(pool.subnet) for network in networks for pool in _requested_pools(network) if pool.subnet]
    used += [*_lingering_subnets(view), *_node_addresses(view)]
    return used


def _complete_pools(network: Network, ipv4: Iterator[str], ipv6: Iterator[str]) -> list[IPAMPool]:
    """Return the requested pools, and one for each enabled IP version that has none. Its subnet is "" if none is left."""
    pools = _requested_pools(network)
    versions = {ip_network(pool.subnet).version for pool in pools if pool.subnet}
    if 4 not in versions and network.spec.enable_ipv4 is not False:
        pools.insert(0, IPAMPool(subnet=next(ipv4, "")))
    if 6 not in versions and network.spec.enable_ipv6:
        pools.append(IPAMPool(subnet=next(ipv6, "")))
    return pools


def _requested_pools(network: Network) -> list[IPAMPool]:
    return list(network.spec.ipam.config) if network.spec.ipam else []


def has_subnet_collision(view: StoreView, network: Network) -> bool:
    """Return whether an older network overlaps this one. Networks that are created concurrently can choose the same subnet."""
    subnets = [ip_network(pool.subnet) for pool in network.ipam.config]
    return any(
        candidate.version == subnet.version and candidate.overlaps(subnet)
        for other in view.all(Network)
        if other.version.index < network.version.index and other.spec.driver == "overlay"
        for subnet in (ip_network(pool.subnet) for pool in other.ipam.config)
        for candidate in subnets
    )


def subnets_with_networks(view: StoreView) -> Iterator[tuple[Network, Subnet]]:
    """Yield the requested or allocated subnets of all overlay networks."""
    for network in view.all(Network):
        pools = network.ipam.config or _requested_pools(network)
        if network.spec.driver == "overlay":
            yield from ((network, ip_network(pool.subnet)) for pool in pools if pool.subnet)


def _lingering_subnets(view: StoreView) -> Iterator[Subnet]:
    """Yield the subnets of deleted networks whose tasks are still stopping, because nodes still use them."""
    for id in view.sizes(Task, "network"):
        if view.get(Network, id) is None:
            task = next((task for task in view.find(Task, "network", id) if not task.status.state.terminal), None)
            attached = (a for a in task.networks_attachments if a.network_id == id) if task else ()
            yield from (ip_interface(address).network for attachment in attached for address in attachment.addresses)


def _node_addresses(view: StoreView) -> Iterator[Subnet]:
    for node in view.all(Node):
        for address in (node.status.addr, split_address(node.manager_status.addr).host if node.manager_status else ""):
            with suppress(ValueError):  # empty, or a hostname
                yield ip_network(address.strip("[]"))


def _node_local_subnets(view: StoreView) -> Iterator[Subnet]:
    """Yield the subnets that overlay networks should avoid.

    An overlay that overlaps a host's subnet would mistake the other machines there for containers. An overlay that overlaps a
    node-local network cannot coexist with it.
    """
    descriptions = (node.description for node in view.all(Node))
    return map(ip_network, {subnet for node in descriptions for subnet in (*node.subnets, *node.local_network_subnets)})


def _default_pools(view: StoreView) -> list[tuple[str, int]]:
    cluster = next(iter(view.all(Cluster)), Cluster(id=""))
    return [(pool, cluster.subnet_size) for pool in cluster.default_addr_pool]


def _ingress_fallback_pools(view: StoreView) -> list[tuple[str, int]]:
    subnets = (subnet for cluster in view.all(Cluster) for subnet in cluster.ingress_fallback_subnets)
    return [(subnet, ip_network(subnet).prefixlen) for subnet in subnets]


def _take_free_subnets(pools: list[tuple[str, int]], used: list[Subnet], avoid: Sequence[Subnet] = ()) -> Iterator[str]:
    """Yield the subnets in the pools that overlap nothing in `used` or `avoid`, and append each to `used`."""
    for pool, size in pools:
        network = ip_network(pool)
        step = 1 << (network.max_prefixlen - size)
        start, end = int(network.network_address), int(network.broadcast_address) + 1
        taken = (subnet for subnet in (*used, *avoid) if subnet.version == network.version)
        for low, high in (*sorted((int(s.network_address), int(s.broadcast_address)) for s in taken), (end, end)):
            while start + step <= min(low, end):
                used.append(type(network)((start, size)))
                yield str(used[-1])
                start += step
            if high >= start:
                start += (high - start) // step * step + step


def _take_large_subnet(pools: list[tuple[str, int]], used: list[Subnet], avoid: Sequence[Subnet]) -> Iterator[str]:
    """Yield the largest free subnet for the ingress network and append it to `used`, unless only the usual size is left.

    It comes from the end of a pool, because the subnets that users and cloud providers choose are mostly near the start.
    """
    for length in range(_INGRESS_PREFIX_LENGTH, IPV4LENGTH):
        for pool, usual_length in pools:
            network = ip_network(pool)
            if network.prefixlen + _INGRESS_SHARE_BITS <= length < usual_length and (
                subnet := _find_last_free_subnet(network, length, [*used, *avoid])
            ):
                used.append(subnet)
                yield str(subnet)
                return


def _find_last_free_subnet(pool: Subnet, length: int, taken: Sequence[Subnet]) -> Subnet | None:
    step = 1 << (pool.max_prefixlen - length)
    start = int(pool.broadcast_address) + 1 - step
    bounds = ((int(s.broadcast_address), int(s.network_address)) for s in taken if s.version == pool.version)
    for high, low in sorted(bounds, reverse=True):
        if high >= start and low < start + step:
            start = low // step * step - step
    return type(pool)((start, length)) if start >= int(pool.network_address) else None


def _with_gateway(pool: IPAMPool) -> IPAMPool:
    if pool.gateway:
        return pool
    taken = set(pool.auxiliary_addresses.values())
    hosts = ip_network(pool.ip_range or pool.subnet).hosts()
    return replace(pool, gateway=next(str(host) for host in hosts if str(host) not in taken))


def _allocate_vni(network: Network, used: Container[int]) -> int:
    requested = network.spec.options.get(VNI_OPTION, "").split(",")[0]
    if requested:
        return int(requested)
    # Start from a hash of the ID, to avoid the VNI of a recently deleted network that nodes may still have.
    first = crc32(network.id.encode()) % _VNI_HASH_RANGE
    return next(vni for vni in count(FIRST_VNI + first) if vni not in used)
