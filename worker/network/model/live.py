"""Holds the runtime state of one network on this node: allocated addresses, endpoints and bridge. It performs no I/O."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from ipaddress import ip_address, ip_interface, ip_network

import msgspec
from msgspec import UNSET

from common.compose.names import SHARED_LABEL
from common.errors import Forbidden, InvalidArgument
from common.ids import random_hex_id
from common.model import Network, NetworkInspect
from common.model.container import EndpointIPAMConfig, EndpointSettings
from common.model.network import EndpointResource, network_status
from common.notation.macs import ip_from_mac, mac_conflict_message
from worker.network.base import NetworkSandboxSpec
from worker.network.kernel.rtnl import Address, Interface, Subnet
from worker.network.model.ipam import NetworkAddressPools, derive_mac
from worker.network.model.options import (
    DEFAULT_BRIDGE,
    MACVLAN_MODE,
    MACVLAN_MODES,
    PREDEFINED,
    check_endpoint_settings,
    parse_bridge_options,
    parse_endpoint_options,
)
from worker.network.model.records import NetworkEndpoint, parse_cidr_address

_MODE_BY_DRIVER = {"host": "host", "null": "none", "macvlan": "macvlan"}


class BridgeFirewallRules(msgspec.Struct, frozen=True):
    """Holds the properties of a network that the firewall needs."""

    interface: str
    subnets: tuple[Subnet, ...]
    internal: bool
    masquerade: bool


class LiveNetwork:
    """Holds the runtime state of a network.

    * `endpoints` is keyed by container ID.
    * `index` is the interface index of the bridge or the macvlan parent, or 0 until the network is set up. `lock` guards setup
      and teardown.
    * `mtu` applies to all of the network's interfaces. It depends on the node's address, which was last seen as `data_path`.
    * `node_addresses` are this node's addresses on the bridge, apart from the gateways, or None while they are unknown.
    * `removing` hides the network from lookups during removal. Its subnets stay reserved until removal completes.
    """

    def __init__(self, model: Network, *, cluster: bool = False) -> None:
        self.model = model
        self.cluster = cluster
        self.mode = _MODE_BY_DRIVER.get(model.spec.driver, "bridge")
        self.options = parse_bridge_options(model)
        self.pools = NetworkAddressPools(model.ipam)
        self.endpoints: dict[str, NetworkEndpoint] = {}
        self.container_names: dict[str, str] = {}
        self.index = 0
        self.mtu = self.options.mtu
        self.data_path = ""
        self.node_addresses: tuple[Interface, ...] | None = None
        self.removing = False
        self.lock = asyncio.Lock()

    @property
    def id(self) -> str:
        return self.model.id

    @property
    def name(self) -> str:
        return self.model.spec.name

    @property
    def encrypted(self) -> bool:
        return self.model.encrypted

    @property
    def predefined(self) -> bool:
        return not self.cluster and self.name in PREDEFINED

    @property
    def embedded_dns(self) -> bool:
        """Return whether containers use the embedded resolver. As in Docker, the default bridge does not, for compatibility."""
        return self.mode in ("bridge", "macvlan") and not self.predefined

    @property
    def macvlan_mode(self) -> int:
        """Return the kernel's constant for the macvlan mode, or 0 for other drivers."""
        mode = self.model.spec.options.get(MACVLAN_MODE) or "bridge"
        return MACVLAN_MODES[mode] if self.mode == "macvlan" else 0

    @property
    def subnets(self) -> list[Subnet]:
        return [pool.subnet for pool in self.pools]

    @property
    def has_ipv6(self) -> bool:
        return 6 in self.pools.ip_versions()

    @property
    def gateways(self) -> list[Interface]:
        return [ip_interface((pool.gateway, pool.subnet.prefixlen)) for pool in self.pools if pool.gateway]

    @property
    def firewall_rules(self) -> BridgeFirewallRules:
        return BridgeFirewallRules(
            self.options.interface, tuple(self.subnets), self.model.spec.internal, self.options.masquerade
        )

    def allocate_endpoint(
        self, spec: NetworkSandboxSpec, settings: EndpointSettings, taken_names: set[str]
    ) -> NetworkEndpoint:
        """Allocate the container's addresses and an interface name that is not in `taken_names`.

        Raises InvalidArgument, Forbidden (address in use, or already connected) or Unavailable (no free address).
        """
        if spec.container_id in self.endpoints:
            raise Forbidden(f"container {spec.name} is already connected to network {self.name}", ("network", self.id))
        self._check_settings(settings)
        name, sysctls = parse_endpoint_options(settings.driver_opts)
        if name in taken_names:
            raise InvalidArgument(f"container {spec.name} requests interface name {name!r} on more than one network")
        allocated = self._allocate_addresses(settings.ipam_config or EndpointIPAMConfig())
        endpoint_id = random_hex_id()
        endpoint = NetworkEndpoint(
            network_id=self.id,
            endpoint_id=endpoint_id,
            interface=name or _next_interface_name(self.options.prefix, taken_names),
            host_interface=f"veth{endpoint_id[:7]}" if self.mode == "bridge" else "",
            mac=settings.mac_address.lower().replace("-", ":")
            or derive_mac(min(allocated.values(), key=_ip_version)[0].ip),
            ipv4=str(allocated[4][0]) if 4 in allocated else "",
            ipv6=str(allocated[6][0]) if 6 in allocated else "",
            gateway4=self._gateway(allocated, 4),
            gateway6=self._gateway(allocated, 6),
            sysctls=sysctls,
            dns_names=self._local_dns_names(spec, settings),
            private_name=self._private_name(spec),
            settings=settings,
        )
        self._store_endpoint(spec, endpoint)
        return endpoint

    def _private_name(self, spec: NetworkSandboxSpec) -> str:
        """Return a confined task's custom hostname on a shared network, which only the managers can publish to other stacks."""
        is_shared = self.cluster and SHARED_LABEL in self.model.spec.labels
        is_custom = spec.hostname != spec.container_id[:12]
        return spec.hostname.lower() if spec.confined and is_shared and is_custom else ""

    def _local_dns_names(self, spec: NetworkSandboxSpec, settings: EndpointSettings) -> list[str]:
        if not self.embedded_dns:
            return []
        if self._private_name(spec):
            spec = msgspec.structs.replace(spec, hostname="")
        return container_dns_names(spec, settings)

    def add_addressless_endpoint(self, spec: NetworkSandboxSpec, settings: EndpointSettings) -> NetworkEndpoint:
        """Register a container on the host or none network, without an interface or addresses."""
        endpoint = NetworkEndpoint(
            network_id=self.id, endpoint_id=random_hex_id(), interface="", host_interface="", mac="", settings=settings
        )
        self._store_endpoint(spec, endpoint)
        return endpoint

    def rename_endpoint(
        self, container_id: str, endpoint: NetworkEndpoint, spec: NetworkSandboxSpec
    ) -> NetworkEndpoint:
        names = self._local_dns_names(spec, endpoint.settings)
        renamed = msgspec.structs.replace(endpoint, dns_names=names)
        self._store_endpoint(spec, renamed)
        return renamed

    def restore_endpoint(self, spec: NetworkSandboxSpec, endpoint: NetworkEndpoint) -> None:
        """Register an endpoint loaded from disk and mark its addresses as allocated."""
        for text in (endpoint.ipv4, endpoint.ipv6):
            if text:
                self.pools.allocate_specific(parse_cidr_address(text).ip)
        self._store_endpoint(spec, endpoint)

    def release_endpoint(self, container_id: str) -> None:
        """Remove the container's endpoint and release its addresses. Idempotent."""
        endpoint = self.endpoints.pop(container_id, None)
        self.container_names.pop(container_id, None)
        if endpoint:
            self._release_addresses(parse_cidr_address(text).ip for text in (endpoint.ipv4, endpoint.ipv6) if text)

    def inspect(self) -> NetworkInspect:
        spec = self.model.spec
        return NetworkInspect(
            name=spec.name,
            id=self.id,
            created=self.model.created_at,
            scope="swarm" if self.cluster else "local",
            driver=spec.driver,
            enable_ipv4=4 in self.pools.ip_versions(),
            enable_ipv6=6 in self.pools.ip_versions(),
            ipam=self.model.ipam,
            internal=spec.internal,
            attachable=spec.attachable,
            ingress=spec.ingress,
            containers={id: self._endpoint_resource(id, endpoint) for id, endpoint in self.endpoints.items()},
            options=spec.options,
            labels=spec.labels,
            status=UNSET if self.cluster else network_status(self.pools),
        )

    def endpoint_settings(self, endpoint: NetworkEndpoint) -> EndpointSettings:
        """Return the requested settings combined with the allocated values, as `docker inspect` shows them."""
        requested = endpoint.settings
        ipv4 = parse_cidr_address(endpoint.ipv4) if endpoint.ipv4 else None
        ipv6 = parse_cidr_address(endpoint.ipv6) if endpoint.ipv6 else None
        return EndpointSettings(
            ipam_config=requested.ipam_config,
            links=requested.links,
            aliases=requested.aliases,
            driver_opts=requested.driver_opts,
            gw_priority=requested.gw_priority,
            mac_address=endpoint.mac,
            network_id=self.id,
            endpoint_id=endpoint.endpoint_id,
            gateway=endpoint.gateway4,
            ip_address=str(ipv4.ip) if ipv4 else "",
            ip_prefix_len=ipv4.network.prefixlen if ipv4 else 0,
            ipv6_gateway=endpoint.gateway6,
            global_ipv6_address=str(ipv6.ip) if ipv6 else "",
            global_ipv6_prefix_len=ipv6.network.prefixlen if ipv6 else 0,
            dns_names=endpoint.dns_names or None,
        )

    def _store_endpoint(self, spec: NetworkSandboxSpec, endpoint: NetworkEndpoint) -> None:
        self.endpoints[spec.container_id] = endpoint
        self.container_names[spec.container_id] = spec.name

    def _check_settings(self, settings: EndpointSettings) -> None:
        check_endpoint_settings(settings)
        if self.cluster and settings.mac_address:
            self._check_mac(settings.mac_address.lower().replace("-", ":"), settings.ipam_config)
        if settings.aliases and self.model.spec.options.get(DEFAULT_BRIDGE) == "true":
            raise InvalidArgument("network-scoped aliases are only supported for user-defined networks")

    def _check_mac(self, mac: str, config: EndpointIPAMConfig | None) -> None:
        """Reject a MAC address that is derived from another IP address on the network: frames would go to that IP's owner instead."""
        owner = ip_from_mac(mac, self.subnets)
        if owner and (config is None or str(owner) not in (config.ipv4_address, config.ipv6_address)):
            raise InvalidArgument(mac_conflict_message(mac, owner, self.name))

    def _allocate_addresses(self, config: EndpointIPAMConfig) -> dict[int, tuple[Interface, Address | None]]:
        """Allocate an (address, gateway) pair per IP version. Static addresses go first, so that a dynamic one cannot displace them."""
        allocated: dict[int, tuple[Interface, Address | None]] = {}
        try:
            for version, text in ((4, config.ipv4_address), (6, config.ipv6_address)):
                if text:
                    allocated[version] = self.pools.allocate_specific(self._parse_static_address(version, text))
            for version in sorted(self.pools.ip_versions() - set(allocated)):
                allocated[version] = self.pools.allocate(version, self.name)
        except BaseException:
            self._release_addresses(address.ip for address, _ in allocated.values())
            raise
        return allocated

    def _parse_static_address(self, version: int, text: str) -> Address:
        try:
            address = ip_address(text)
        except ValueError:
            address = None
        if address is None or address.version != version:
            raise InvalidArgument(f"invalid IPv{version} address: {text}")
        if self.predefined:
            raise InvalidArgument("user-specified IP address is supported on user defined networks only")
        if not self.cluster and not self._has_user_subnet(version):
            raise InvalidArgument(
                "user-specified IP address is supported only when connecting to networks with user configured subnets"
            )
        return address

    def _has_user_subnet(self, version: int) -> bool:
        pools = self.model.spec.ipam.config if self.model.spec.ipam else []
        return any(c.subnet and ip_network(c.subnet, strict=False).version == version for c in pools)

    def _gateway(self, allocated: dict[int, tuple[Interface, Address | None]], version: int) -> str:
        gateway = allocated[version][1] if version in allocated else None
        return str(gateway) if gateway and not self.model.spec.internal else ""

    def _release_addresses(self, addresses: Iterable[Address]) -> None:
        for address in addresses:
            self.pools.release(address)

    def _endpoint_resource(self, container_id: str, endpoint: NetworkEndpoint) -> EndpointResource:
        return EndpointResource(
            name=self.container_names[container_id],
            endpoint_id=endpoint.endpoint_id,
            mac_address=endpoint.mac,
            ipv4_address=endpoint.ipv4,
            ipv6_address=endpoint.ipv6,
        )


def _ip_version(allocation: tuple[Interface, Address | None]) -> int:
    return allocation[0].version


def _next_interface_name(prefix: str, taken: set[str]) -> str:
    return next(name for number in range(len(taken) + 1) if (name := f"{prefix}{number}") not in taken)


def container_dns_names(spec: NetworkSandboxSpec, settings: EndpointSettings) -> list[str]:
    names = [spec.name, *(settings.aliases or []), spec.container_id[:12], spec.hostname]
    return list(dict.fromkeys(name for name in names if name))
