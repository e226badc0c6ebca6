"""Allocates subnets to networks and addresses to endpoints, without I/O.

Allocations are kept only in memory. Callers supply what is already in use, from the records on disk and the host's routes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface, ip_network

from common.errors import Forbidden, InvalidArgument, Unavailable, Unsupported
from common.model import IPAM, IPAMPool
from common.notation.macs import mac_from_ip
from worker.network.kernel.rtnl import Address, Interface, Subnet

OVERLAP_MESSAGE = "invalid pool request: Pool overlaps with other one on this address space"


class AddressPool:
    """Allocates the addresses of one subnet: either the lowest free address or a requested one."""

    def __init__(self, config: IPAMPool) -> None:
        """Create the pool from a `config` that `resolve_ipam` has validated and completed."""
        self.subnet = ip_network(config.subnet)
        self.gateway = ip_address(config.gateway) if config.gateway else None
        self.range = ip_network(config.ip_range) if config.ip_range else self.subnet
        self.allocated = {int(ip_address(text)) for text in config.auxiliary_addresses.values()}
        if self.gateway:
            self.allocated.add(int(self.gateway))
        self.allocated.update(_reserved_addresses(self.subnet))
        self._next = int(self.range.network_address)

    def allocate(self) -> Interface | None:
        """Allocate the lowest free address in the range, or return None if the range is exhausted."""
        last = int(self.range.broadcast_address)
        while self._next in self.allocated:
            self._next += 1
        if self._next > last:
            return None
        return self._mark_allocated(self._next)

    def allocate_specific(self, address: Address) -> Interface:
        """Allocate a specific address, which must be in the subnet but may be outside the range. Raises Forbidden if it is in use."""
        if int(address) in self.allocated:
            raise Forbidden(f"Address already in use: {address}")
        return self._mark_allocated(int(address))

    def release(self, address: Address) -> None:
        self.allocated.discard(int(address))
        if int(self.range.network_address) <= int(address) < self._next:
            self._next = int(address)

    def _mark_allocated(self, number: int) -> Interface:
        self.allocated.add(number)
        address = ip_address(number) if self.subnet.version == 4 else ip_address(number.to_bytes(16, "big"))
        return ip_interface((address, self.subnet.prefixlen))


class NetworkAddressPools:
    """Allocates addresses from all subnets of one network."""

    def __init__(self, ipam: IPAM) -> None:
        self._pools = [AddressPool(config) for config in ipam.config]

    def __iter__(self) -> Iterator[AddressPool]:
        return iter(self._pools)

    def ip_versions(self) -> set[int]:
        return {pool.subnet.version for pool in self._pools}

    def allocate(self, version: int, network: str) -> tuple[Interface, Address | None]:
        """Allocate the lowest free address and return it with its gateway. Raises Unavailable if all pools are exhausted."""
        for pool in self._pools:
            if pool.subnet.version == version and (address := pool.allocate()):
                return address, pool.gateway
        raise Unavailable(
            f"no available IPv{version} addresses on this network's address pools: {network}", ("network", network)
        )

    def allocate_specific(self, address: Address) -> tuple[Interface, Address | None]:
        pool = self._find_pool(address)
        if pool is None:
            raise InvalidArgument(f"invalid address {address}: It does not belong to any of this network's subnets")
        return pool.allocate_specific(address), pool.gateway

    def release(self, address: Address) -> None:
        pool = self._find_pool(address)
        if pool:
            pool.release(address)

    def _find_pool(self, address: Address) -> AddressPool | None:
        return next((pool for pool in self._pools if address in pool.subnet), None)


def _reserved_addresses(subnet: Subnet) -> Iterator[int]:
    """Yield the network address and the IPv4 broadcast address. A /31, /32, /127 or /128 has neither (RFC 3021)."""
    if subnet.prefixlen < subnet.max_prefixlen - 1:
        yield int(subnet.network_address)
        if subnet.version == 4:
            yield int(subnet.broadcast_address)


def resolve_ipam(
    spec: IPAM | None,
    versions: Collection[int],
    *,
    pools: Sequence[str],
    used: Iterable[Subnet],
    routed: Sequence[Subnet],
    connected: Sequence[Subnet] = (),
) -> IPAM:
    """Validate the requested IPAM config and complete it, so that each IP version has a subnet and each subnet has a gateway.

    `pools` are "base:prefix length" strings. `used` holds other networks' subnets. Automatically chosen subnets avoid the
    host's directly `connected` networks, and if possible its other routes, which are in `routed`. Requested subnets may overlap
    both. Raises InvalidArgument, Forbidden (overlap) or Unavailable (pools exhausted).
    """
    spec = spec or IPAM()
    if spec.driver not in ("", "default"):
        raise Unsupported(f"IPAM driver {spec.driver!r} is not supported: use 'default'")
    if spec.options:
        raise Unsupported(f"IPAM option {next(iter(spec.options))!r} is not supported")
    others = list(used)
    chosen: list[IPAMPool] = []
    for config in spec.config:
        if not config.subnet:
            continue
        checked = _normalize_pool(config)
        subnet = ip_network(checked.subnet)
        if _overlaps(subnet, others):
            raise Forbidden(OVERLAP_MESSAGE, ("subnet", checked.subnet))
        others.append(subnet)
        chosen.append(checked)
    _check_subnets_given(spec.config)
    _check_ip_versions(chosen, versions)
    busy = [*others, *connected]
    for version in sorted(set(versions) - {ip_network(c.subnet).version for c in chosen}):
        subnet = _choose_least_routed_subnet(pools, version, busy, routed)
        busy.append(subnet)
        chosen.append(_normalize_pool(IPAMPool(subnet=str(subnet))))
    return IPAM(driver="default", options=spec.options, config=chosen)


def _choose_least_routed_subnet(
    pools: Sequence[str], version: int, busy: Sequence[Subnet], routed: Sequence[Subnet]
) -> Subnet:
    """Avoid `busy`, and as many routes as possible. The widest are given up first: a VPN's 0.0.0.0/1 covers every pool."""
    for shortest_prefix in sorted({route.prefixlen for route in routed if route.version == version}):
        avoided = [route for route in routed if route.prefixlen >= shortest_prefix]
        with suppress(Unavailable):
            return choose_subnet(pools, version, [*busy, *avoided])
    return choose_subnet(pools, version, busy)


def choose_subnet(pools: Sequence[str], version: int, busy: Sequence[Subnet]) -> Subnet:
    for text in pools:
        base, length = parse_address_pool(text)
        if base.version != version:
            continue
        for subnet in _candidate_subnets(text, base, length):
            if not _overlaps(subnet, busy):
                return subnet
    raise Unavailable(
        f"all predefined IPv{version} address pools have been fully subnetted: specify a subnet, or add address "
        "pools to the daemon configuration"
    )


def parse_address_pool(text: str) -> tuple[Subnet, int]:
    """Parse a pool: "172.17.0.0/12:16" → (172.16.0.0/12, 16). Raises InvalidArgument."""
    try:
        base_text, _, length_text = text.rpartition(":")
        base, length = ip_network(base_text, strict=False), int(length_text)
    except ValueError:
        raise InvalidArgument(f"invalid address pool {text!r}: expected CIDR:SIZE, such as 10.0.0.0/8:24") from None
    if not base.prefixlen <= length <= base.max_prefixlen:
        raise InvalidArgument(f"invalid address pool {text!r}: /{length} subnets do not fit in {base}")
    return base, length


def _candidate_subnets(text: str, base: Subnet, length: int) -> Iterator[Subnet]:
    """Yield up to 4,096 subnets of a pool, starting at the address as written: 172.17.0.0/12 starts at 172.17."""
    first = ip_interface(text.rpartition(":")[0]).ip
    step = 1 << (base.max_prefixlen - length)
    start, end = int(first) // step * step, int(base.broadcast_address)
    kind = IPv4Network if base.version == 4 else IPv6Network
    for number in range(start, min(end, start + step * 4096), step):
        yield kind((number, length))


def _overlaps(subnet: Subnet, others: Iterable[Subnet]) -> bool:
    return any(subnet.version == other.version and subnet.overlaps(other) for other in others)


def _normalize_pool(config: IPAMPool) -> IPAMPool:
    """Validate `config` and return it in canonical form. The gateway defaults to the first free address."""
    subnet = _parse_subnet("subnet", config.subnet)
    ip_range = _parse_subnet("ip-range", config.ip_range) if config.ip_range else None
    if ip_range and (ip_range.version != subnet.version or not ip_range.subnet_of(subnet)):  # type: ignore[arg-type]
        raise InvalidArgument(f"invalid network config: ip-range {ip_range} is not within subnet {subnet}")
    auxiliary = {
        name: _parse_address_in_subnet("aux-address", text, subnet) for name, text in config.auxiliary_addresses.items()
    }
    if config.gateway:
        gateway = _parse_address_in_subnet("gateway", config.gateway, subnet)
    else:
        gateway = _default_gateway(subnet, {ip_address(text) for text in auxiliary.values()})
    if gateway in auxiliary.values():
        raise InvalidArgument(f"invalid network config: the gateway {gateway} is also an aux-address")
    return IPAMPool(subnet=str(subnet), ip_range=str(ip_range or ""), gateway=gateway, auxiliary_addresses=auxiliary)


def _parse_subnet(label: str, text: str) -> Subnet:
    try:
        interface = ip_interface(text)
    except ValueError:
        raise InvalidArgument(f"invalid network config: invalid {label} {text!r}: expected CIDR notation") from None
    if interface.ip != interface.network.network_address:
        raise InvalidArgument(f"invalid network config: invalid {label} {text}: it should be {interface.network}")
    return interface.network


def _parse_address_in_subnet(label: str, text: str, subnet: Subnet) -> str:
    try:
        address = ip_address(text)
    except ValueError:
        raise InvalidArgument(f"invalid network config: invalid {label} {text!r}: not an IP address") from None
    if address not in subnet:
        raise InvalidArgument(f"invalid network config: no matching subnet for {label} {text}")
    return str(address)


def _default_gateway(subnet: Subnet, taken: Collection[Address]) -> str:
    unusable = set(_reserved_addresses(subnet))
    for number in range(int(subnet.network_address), int(subnet.broadcast_address) + 1):
        address = subnet[number - int(subnet.network_address)]
        if number not in unusable and address not in taken:
            return str(address)
    raise InvalidArgument(f"invalid network config: the subnet {subnet} has no free address for a gateway")


def _check_subnets_given(configs: Iterable[IPAMPool]) -> None:
    for config in configs:
        if not config.subnet and (config.gateway or config.ip_range or config.auxiliary_addresses):
            raise InvalidArgument("invalid network config: gateway, ip-range and aux-address require a subnet")


def _check_ip_versions(configs: Iterable[IPAMPool], versions: Collection[int]) -> None:
    for config in configs:
        version = ip_network(config.subnet).version
        if version not in versions:
            raise InvalidArgument(
                f"invalid network config: subnet {config.subnet} requires IPv{version}, which is not enabled"
            )


def find_overlap(subnets: Iterable[Subnet], others: Iterable[Subnet]) -> Subnet | None:
    existing = list(others)
    return next((subnet for subnet in subnets if _overlaps(subnet, existing)), None)


def derive_mac(address: Address) -> str:
    """Derive a MAC address from the IP address, so that neighbor cache entries stay valid when the address is reassigned."""
    return mac_from_ip(address.packed)
