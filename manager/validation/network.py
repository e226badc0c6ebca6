"""Validates an overlay network's name, subnets and options."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from common.errors import Conflict, Forbidden, InvalidArgument, Unsupported
from common.ids import check_name
from common.model import IPAMPool, Network, NetworkSpec, Node
from common.model.network import BUILD_NETWORK_NAME, ENCRYPTED
from common.net.mtu import MTU_OPTION, MTU_OPTION_ALIAS, configured_mtu
from common.validation.names import check_labels
from manager.scheduling.allocator.networks import VNI_OPTION, subnets_with_networks
from manager.scheduling.allocator.services import all_published_ports
from manager.state.lookup import redact_if_hidden
from manager.store.base import StoreView
from manager.validation.references import reserved_ports

Subnet = IPv4Network | IPv6Network
SUPPORTED_OPTIONS = (VNI_OPTION, MTU_OPTION, MTU_OPTION_ALIAS, ENCRYPTED)


def check_network(view: StoreView, spec: NetworkSpec) -> None:
    """Raises InvalidArgument, Conflict (overlapping subnet or duplicate VXLAN ID) or Forbidden (second ingress network)."""
    check_name("network", spec.name)
    if spec.name == BUILD_NETWORK_NAME:  # a node would attach every stack's builds to it
        raise InvalidArgument(f"network name {spec.name} is reserved for builds: choose another name")
    check_labels(spec.labels)
    if spec.driver != "overlay":
        raise InvalidArgument(f"driver {spec.driver!r} does not support swarm-scoped networks: use overlay")
    if spec.config_only or spec.config_from:
        raise Unsupported("configuration-only networks are not supported for overlay networks")
    if spec.ingress and any(network.spec.ingress for network in view.all(Network)):
        raise Forbidden("the cluster already has an ingress network: remove it first")
    if spec.ingress and (spec.attachable or spec.internal):
        raise InvalidArgument("the ingress network cannot be attachable or internal")
    pools = spec.ipam.config if spec.ipam else ()
    if spec.enable_ipv4 is False and not (spec.enable_ipv6 or any(pool.subnet for pool in pools)):
        raise InvalidArgument("IPv4 or IPv6 must be enabled", ("network", spec.name))
    _check_options(spec.options)
    _check_vni(view, spec.options)
    if ENCRYPTED in spec.options:
        check_wireguard_ports(view)
    if spec.ipam is not None and spec.ipam.driver not in ("", "default"):
        raise Unsupported(f"IPAM driver {spec.ipam.driver!r} is not supported: use default")
    _check_pools(view, spec.name, pools)


def check_subnets_usable(view: StoreView, spec: NetworkSpec) -> None:
    """Raise Conflict if no node could attach a task to the network. The spec must have passed `check_network`."""
    pools = spec.ipam.config if spec.ipam else ()
    for subnet in (ip_network(pool.subnet) for pool in pools if pool.subnet):
        overlaps = [_overlaps_local_network(subnet, node) for node in view.all(Node)]
        if overlaps and all(overlaps):
            raise Conflict(
                f"subnet {subnet} overlaps a local network, such as bridge, on every node: choose another subnet or omit it"
            )


def _overlaps_local_network(subnet: Subnet, node: Node) -> bool:
    return any(subnet.overlaps(ip_network(local)) for local in node.description.local_network_subnets)


def _check_pools(view: StoreView, name: str, pools: Sequence[IPAMPool]) -> None:
    subnets = []
    for pool in pools:
        if pool.subnet:
            subnets.append(_check_pool(pool))
        elif pool.gateway or pool.ip_range or pool.auxiliary_addresses:
            raise InvalidArgument(
                "invalid IPAM configuration: a gateway, IP range or auxiliary address requires a subnet"
            )
    if subnets:
        _check_overlaps(view, name, subnets)


def _check_options(options: dict[str, str]) -> None:
    for name in options:
        if name not in SUPPORTED_OPTIONS:
            raise Unsupported(
                f"unknown overlay network option {name!r}: supported options are {', '.join(SUPPORTED_OPTIONS)}"
            )
    configured_mtu(options)


def _check_vni(view: StoreView, options: dict[str, str]) -> None:
    vni = options.get(VNI_OPTION, "")
    if not vni:
        return
    if not vni.isdecimal() or not 0 < int(vni) < 1 << 24:
        raise InvalidArgument(f"invalid VXLAN ID {vni!r}: must be between 1 and {(1 << 24) - 1}")
    if other := next((network for network in view.all(Network) if network.vni == int(vni)), None):
        raise Conflict(
            f"VXLAN ID {vni} is already in use by {redact_if_hidden(view, other, f'network {other.spec.name}')}: "
            "choose another ID or omit it"
        )


def check_wireguard_ports(view: StoreView) -> None:
    """Check that no service publishes a node's WireGuard port, which is reserved only while an encrypted network exists."""
    published = {(p.protocol, p.published_port): service for service, p in all_published_ports(view)}
    for protocol, number, purpose in reserved_ports(view, wireguard_enabled=True):
        if service := published.get((protocol, number)):
            owner = redact_if_hidden(view, service, f"service '{service.spec.name}'")
            raise Conflict(
                f"port '{number}/{protocol}' is published by {owner}, but an encrypted network needs it for "
                f"{purpose}: publish another port, or change wireguard-port on the nodes"
            )


def _check_overlaps(view: StoreView, name: str, subnets: Sequence[Subnet]) -> None:
    """Raise Conflict if the subnets of the new network `name` overlap each other or those of another network."""
    entries: list[tuple[Network | None, Subnet]] = [*subnets_with_networks(view), *((None, s) for s in subnets)]
    # Any two subnets are nested or disjoint. This order puts each subnet after the subnets that contain it.
    entries.sort(key=lambda entry: (entry[1].version, entry[1]))
    outer_network, outer = entries[0]
    for network, subnet in entries[1:]:
        if not _is_subnet_of(subnet, outer):
            outer_network, outer = network, subnet
        elif network is None or outer_network is None:
            new, other, owner = (subnet, outer, outer_network) if network is None else (outer, subnet, network)
            text = f"{other} of network {owner.spec.name if owner else name}"
            raise Conflict(
                f"invalid subnet {new}: Pool overlaps with other one on this address space "
                f"({redact_if_hidden(view, owner, text) if owner else text})"
            )


def _check_pool(pool: IPAMPool) -> Subnet:
    subnet = _parse_subnet(pool.subnet)
    if subnet.num_addresses < 4:
        raise InvalidArgument(f"invalid subnet {pool.subnet}: must contain at least 4 addresses")
    if pool.ip_range and not _is_subnet_of(_parse_subnet(pool.ip_range), subnet):
        raise InvalidArgument(f"invalid range {pool.ip_range}: not within subnet {pool.subnet}")
    for address in filter(None, (pool.gateway, *pool.auxiliary_addresses.values())):
        try:
            inside = ip_address(address) in subnet
        except ValueError:
            inside = False
        if not inside:
            raise InvalidArgument(f"invalid address {address}: not within subnet {pool.subnet}")
    return subnet


def _parse_subnet(text: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text)
    except ValueError as error:
        raise InvalidArgument(f"invalid subnet {text!r}: {error}") from None


def _is_subnet_of(inner: IPv4Network | IPv6Network, outer: IPv4Network | IPv6Network) -> bool:
    return inner.version == outer.version and inner[0] in outer and inner[-1] in outer
