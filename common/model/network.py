"""Defines networks. The same types describe cluster networks (overlay) and node-local ones (bridge, host, none)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import datetime
from ipaddress import IPv4Network, IPv6Network
from typing import Any, Protocol

from msgspec import UNSET, UnsetType, field
from msgspec.structs import replace

from common.model.base import EPOCH, EngineSpec, Object, Spec

_MAX_UINT64 = (1 << 64) - 1
ENCRYPTED = "encrypted"  # driver option; any value enables encryption
BUILD_NETWORK_NAME = "shoal-builds"  # the node-local network of confined builds
# On the ingress network: nodes relay TCP clients on IPv6 to the tasks' IPv4 addresses, since many applications listen only there.
IPV6_RELAY_LABEL = "shoal.ipv6-relay"


class IPAMPool(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    """Describes one CIDR subnet. `ip_range` limits dynamic allocation, and `auxiliary_addresses` are reserved by name."""

    subnet: str = ""
    ip_range: str = field(default="", name="IPRange")
    gateway: str = ""
    auxiliary_addresses: dict[str, str] = field(default_factory=dict, name="AuxiliaryAddresses")


class IPAM(EngineSpec, frozen=True, kw_only=True):
    driver: str = "default"
    options: dict[str, str] | None = None
    config: list[IPAMPool] = []


class NetworkSpec(EngineSpec, frozen=True, kw_only=True):
    """Holds the body of POST /networks/create."""

    name: str
    check_duplicate: bool = False
    driver: str = "bridge"
    scope: str = ""
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    config_only: bool = False
    config_from: dict[str, str] | None = None
    ipam: IPAM | None = field(default=None, name="IPAM")
    enable_ipv4: bool | None = field(default=None, name="EnableIPv4")
    enable_ipv6: bool | None = field(default=None, name="EnableIPv6")
    options: dict[str, str] = {}
    labels: dict[str, str] = {}

    def with_encryption(self, value: str | None) -> NetworkSpec:
        """Return the spec with this value of the option `encrypted`, or without the option if `value` is None."""
        options = {name: text for name, text in self.options.items() if name != ENCRYPTED}
        if value is not None:
            options[ENCRYPTED] = value
        return replace(self, options=options)


class Network(Object, frozen=True, kw_only=True):
    """Stores a network. `ipam` combines the user's settings with the allocator's choices. `vni` is an overlay network's VXLAN ID."""

    spec: NetworkSpec
    ipam: IPAM = field(default_factory=IPAM, name="IPAM")
    vni: int = 0
    pending_delete: bool = False

    @property
    def encrypted(self) -> bool:
        return ENCRYPTED in self.spec.options


class PeerInfo(Spec, frozen=True, kw_only=True):
    name: str = ""
    ip: str = ""


class EndpointResource(EngineSpec, frozen=True, kw_only=True):
    """Describes a container on a network in GET /networks/{id}."""

    name: str = ""
    endpoint_id: str = ""
    mac_address: str = ""
    ipv4_address: str = field(default="", name="IPv4Address")
    ipv6_address: str = field(default="", name="IPv6Address")


class SubnetStatus(EngineSpec, frozen=True, kw_only=True):
    """Counts a subnet's used or reserved addresses, and those still available."""

    ips_in_use: int = field(name="IPsInUse")
    dynamic_ips_available: int = field(name="DynamicIPsAvailable")


class IPAMStatus(EngineSpec, frozen=True, kw_only=True):
    subnets: dict[str, SubnetStatus]


class NetworkStatus(EngineSpec, frozen=True, kw_only=True):
    ipam: IPAMStatus = field(name="IPAM")


def network_status(pools: Iterable[AddressPool]) -> NetworkStatus:
    return NetworkStatus(ipam=IPAMStatus(subnets={str(pool.subnet): _subnet_status(pool) for pool in pools}))


def _subnet_status(pool: AddressPool) -> SubnetStatus:
    """Count addresses, capped at 64 bits as in Docker."""
    low, high = int(pool.range.network_address), int(pool.range.broadcast_address)
    used = sum(low <= number <= high for number in pool.allocated)
    return SubnetStatus(
        ips_in_use=min(len(pool.allocated), _MAX_UINT64), dynamic_ips_available=min(high - low + 1 - used, _MAX_UINT64)
    )


class AddressPool(Protocol):
    """Exposes a subnet's allocation state. `range` is the allocatable range; `allocated` holds the used addresses as integers."""

    @property
    def subnet(self) -> IPv4Network | IPv6Network: ...

    @property
    def range(self) -> IPv4Network | IPv6Network: ...

    @property
    def allocated(self) -> Collection[int]: ...


class NetworkInspect(EngineSpec, frozen=True, kw_only=True):
    """Holds the response of GET /networks and GET /networks/{id}."""

    name: str
    id: str = field(name="Id")
    created: datetime = EPOCH
    scope: str = "local"
    driver: str = "bridge"
    enable_ipv4: bool = field(default=True, name="EnableIPv4")
    enable_ipv6: bool = field(default=False, name="EnableIPv6")
    ipam: IPAM = field(default_factory=IPAM, name="IPAM")
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    config_from: dict[str, str] = field(default_factory=lambda: {"Network": ""})
    config_only: bool = False
    containers: dict[str, EndpointResource] = {}
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    peers: list[PeerInfo] | UnsetType = UNSET
    services: dict[str, Any] | UnsetType = UNSET
    status: NetworkStatus | UnsetType = UNSET
