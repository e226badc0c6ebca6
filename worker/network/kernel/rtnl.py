"""Builds and parses the rtnetlink messages for links, addresses and routes.

Functions either return a message for a `NetlinkSocket` or use the socket that they are given. Constants are from
<linux/rtnetlink.h>.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_interface,
)

import msgspec

from worker.network.kernel.netlink import (
    CREATE,
    EXCL,
    REPLACE,
    NetlinkMessage,
    NetlinkSocket,
    nested_attribute,
    netlink_attribute,
    parse_netlink_attributes,
    string_attribute,
    u8_attribute,
    u32_attribute,
)

_NEWLINK, _DELLINK, _GETLINK, _SETLINK = 16, 17, 18, 19
_NEWADDR, _DELADDR, _GETADDR, _NEWROUTE, _GETROUTE = 20, 21, 22, 24, 26
_IFINFO = struct.Struct("=BxHiII")
_UP = 1
_RTA_OIF, _RTA_METRICS, _RTA_MULTIPATH = 4, 8, 9
_RTA_GATEWAY, _RTA_VIA = 5, 18
_NEXT_HOP = struct.Struct("=HBBi")  # length, flags, weight, link index
_RTAX_MTU = 2
_RTN_UNICAST = 1
_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_MASTER, _IFLA_LINKINFO, _IFLA_IFALIAS = 1, 3, 4, 10, 18, 20
_IFLA_LINK, _IFLA_NUM_TX_QUEUES, _IFLA_NUM_RX_QUEUES = 5, 31, 32
_IFLA_GROUP = 27
# A veth uses only one queue. By default the kernel allocates one per CPU and then blocks while it removes the extra ones.
_ONE_QUEUE = u32_attribute(_IFLA_NUM_TX_QUEUES, 1) + u32_attribute(_IFLA_NUM_RX_QUEUES, 1)
_IFLA_NET_NS_FD, _IFLA_STATS64, _IFLA_AF_SPEC, _IFLA_PROTINFO = 28, 23, 26, 12
# IFLA_INET6_ADDR_GEN_MODE: none
_NO_LINK_LOCAL = nested_attribute(_IFLA_AF_SPEC, nested_attribute(socket.AF_INET6, u8_attribute(8, 1)))
_AF_BRIDGE, _BRPORT_ISOLATED = 7, 33
_NODAD = 0x02
_MAIN_TABLE = 254
_RTN_LOCAL = 2

Address = IPv4Address | IPv6Address
Interface = IPv4Interface | IPv6Interface
Subnet = IPv4Network | IPv6Network


class NetworkLink(msgspec.Struct, frozen=True):
    """Describes an existing network device. `master` is its bridge's index, or 0 for none. `alias` identifies its creator."""

    index: int
    name: str
    kind: str
    mac: str
    mtu: int
    master: int
    up: bool
    alias: str = ""
    group: int = 0


class NextHop(msgspec.Struct, frozen=True):
    """Describes one path of a route. `index` is that of its interface."""

    index: int
    prefix_length: int
    is_host_route: bool
    has_gateway: bool


def _ifinfo(index: int = 0, flags: int = 0, change: int = 0, family: int = 0) -> bytes:
    return _IFINFO.pack(family, 0, index, flags, change)


def _pack_mac(address: str) -> bytes:
    return bytes.fromhex(address.replace(":", ""))


def new_bridge(name: str, mac: str, mtu: int, group: int) -> NetlinkMessage:
    body = (
        _ifinfo(flags=_UP, change=_UP)
        + string_attribute(_IFLA_IFNAME, name)
        + netlink_attribute(_IFLA_ADDRESS, _pack_mac(mac))
    )
    body += u32_attribute(_IFLA_MTU, mtu) + u32_attribute(_IFLA_GROUP, group)
    body += nested_attribute(_IFLA_LINKINFO, string_attribute(1, "bridge"))
    return NetlinkMessage(_NEWLINK, body, CREATE | EXCL)


def enable_bridge_options(index: int, options: Iterable[int]) -> NetlinkMessage:
    """Turn on boolean IFLA_BR_* options of an existing bridge."""
    data = nested_attribute(2, *(u8_attribute(option, 1) for option in options))
    info = nested_attribute(_IFLA_LINKINFO, string_attribute(1, "bridge"), data)
    return NetlinkMessage(_NEWLINK, _ifinfo(index) + info)


def new_veth(
    host_name: str, master: int, mtu: int, *, peer_name: str, peer_mac: str, peer_namespace: int
) -> NetlinkMessage:
    """Create a veth pair with one end on the bridge `master` and the other in the namespace with descriptor `peer_namespace`."""
    peer = (
        _ifinfo()
        + string_attribute(_IFLA_IFNAME, peer_name)
        + netlink_attribute(_IFLA_ADDRESS, _pack_mac(peer_mac))
        + u32_attribute(_IFLA_MTU, mtu)
    )
    peer += u32_attribute(_IFLA_NET_NS_FD, peer_namespace) + _ONE_QUEUE
    body = (
        _ifinfo()
        + string_attribute(_IFLA_IFNAME, host_name)
        + u32_attribute(_IFLA_MTU, mtu)
        + u32_attribute(_IFLA_MASTER, master)
        + _ONE_QUEUE
    )
    body += nested_attribute(
        _IFLA_LINKINFO, string_attribute(1, "veth"), nested_attribute(2, netlink_attribute(1 | 0x8000, peer))
    )
    return NetlinkMessage(_NEWLINK, body, CREATE | EXCL)


def new_macvlan(name: str, parent: int, mode: int, mtu: int, *, mac: str, namespace: int) -> NetlinkMessage:
    """Create a macvlan interface on the device `parent`, in the namespace with descriptor `namespace`."""
    body = (
        _ifinfo()
        + string_attribute(_IFLA_IFNAME, name)
        + netlink_attribute(_IFLA_ADDRESS, _pack_mac(mac))
        + u32_attribute(_IFLA_MTU, mtu)
    )
    body += u32_attribute(_IFLA_LINK, parent) + u32_attribute(_IFLA_NET_NS_FD, namespace)
    return NetlinkMessage(
        _NEWLINK,
        body
        + nested_attribute(_IFLA_LINKINFO, string_attribute(1, "macvlan"), nested_attribute(2, u32_attribute(1, mode))),
        CREATE | EXCL,
    )


def new_link(name: str, kind: str) -> NetlinkMessage:
    return NetlinkMessage(
        _NEWLINK,
        _ifinfo() + string_attribute(_IFLA_IFNAME, name) + nested_attribute(_IFLA_LINKINFO, string_attribute(1, kind)),
        CREATE | EXCL,
    )


def new_vxlan(
    name: str,
    mtu: int,
    *,
    vni: int,
    port: int,
    local: Address | None = None,
    link: int = 0,
    namespace: int | None = None,
) -> NetlinkMessage:
    """Create a VXLAN device with learning disabled and ARP/NDP proxying enabled.

    If `link` is given, the VXLAN device sends only through that interface, over IPv6, from the route's preferred source address.
    Deleting the interface also deletes the VXLAN device. With neither `local` nor `link`, the device uses IPv4, and the route to each
    peer selects the source address. With the descriptor `namespace`, the device is created there but still sends from this namespace.
    """
    data = u32_attribute(1, vni)
    if local:
        data += netlink_attribute(4 if local.version == 4 else 17, local.packed)
    elif link:
        data += netlink_attribute(16, bytes(16)) + u32_attribute(3, link)
    # learning off, proxy on
    data += u8_attribute(7, 0) + u8_attribute(11, 1) + netlink_attribute(15, port.to_bytes(2, "big"))
    body = _ifinfo() + string_attribute(_IFLA_IFNAME, name) + u32_attribute(_IFLA_MTU, mtu)
    if namespace is not None:
        body += u32_attribute(_IFLA_NET_NS_FD, namespace)
    return NetlinkMessage(
        _NEWLINK,
        body + nested_attribute(_IFLA_LINKINFO, string_attribute(1, "vxlan"), nested_attribute(2, data)),
        CREATE | EXCL,
    )


def disable_learning_and_flooding(index: int) -> NetlinkMessage:
    """Disable MAC learning and unicast flooding on a bridge port, so that it gets only broadcasts and traffic for its static entries."""
    body = _ifinfo(index, family=_AF_BRIDGE) + nested_attribute(_IFLA_PROTINFO, u8_attribute(8, 0), u8_attribute(9, 0))
    return NetlinkMessage(_SETLINK, body)


def set_mac(index: int, mac: str) -> NetlinkMessage:
    return NetlinkMessage(_SETLINK, _ifinfo(index) + netlink_attribute(_IFLA_ADDRESS, _pack_mac(mac)))


def set_mtu(index: int, mtu: int) -> NetlinkMessage:
    return NetlinkMessage(_SETLINK, _ifinfo(index) + u32_attribute(_IFLA_MTU, mtu))


def set_link_alias(index: int, alias: str) -> NetlinkMessage:
    """Set the alias that `ip link` shows, truncated to the kernel's limit of 255 bytes."""
    return NetlinkMessage(_SETLINK, _ifinfo(index) + netlink_attribute(_IFLA_IFALIAS, alias.encode()[:255]))


def set_link_group(index: int, group: int) -> NetlinkMessage:
    return NetlinkMessage(_SETLINK, _ifinfo(index) + u32_attribute(_IFLA_GROUP, group))


def set_link_up(index: int) -> NetlinkMessage:
    return NetlinkMessage(_SETLINK, _ifinfo(index, _UP, _UP))


def set_bridge_port_up(name: str, master: int = 0) -> NetlinkMessage:
    body = _ifinfo(flags=_UP, change=_UP) + string_attribute(_IFLA_IFNAME, name)
    return NetlinkMessage(_SETLINK, body + (u32_attribute(_IFLA_MASTER, master) if master else b""))


def set_link_down(name: str) -> NetlinkMessage:
    return NetlinkMessage(_SETLINK, _ifinfo(change=_UP) + string_attribute(_IFLA_IFNAME, name))


def isolate_bridge_port(index: int) -> NetlinkMessage:
    """Isolate a bridge port, so that it cannot exchange traffic with other isolated ports."""
    body = _ifinfo(index, family=_AF_BRIDGE) + nested_attribute(_IFLA_PROTINFO, u8_attribute(_BRPORT_ISOLATED, 1))
    return NetlinkMessage(_SETLINK, body)


def delete_link(name: str) -> NetlinkMessage:
    return NetlinkMessage(_DELLINK, _ifinfo() + string_attribute(_IFLA_IFNAME, name))


def new_address(index: int, address: Interface) -> NetlinkMessage:
    """Add an address. Idempotent. Skips IPv6 duplicate address detection, which is unnecessary and delays container starts."""
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    flags = _NODAD if address.version == 6 else 0
    body = struct.pack("=BBBBi", family, address.network.prefixlen, flags, 0, index)
    body += netlink_attribute(2, address.ip.packed) + netlink_attribute(1, address.ip.packed)
    if isinstance(address, IPv4Interface) and address.network.prefixlen < 31:
        body += netlink_attribute(4, address.network.broadcast_address.packed)
    return NetlinkMessage(_NEWADDR, body, CREATE | REPLACE)


def delete_address(index: int, address: Interface) -> NetlinkMessage:
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    body = struct.pack("=BBBBi", family, address.network.prefixlen, 0, 0, index)
    return NetlinkMessage(
        _DELADDR, body + netlink_attribute(2, address.ip.packed) + netlink_attribute(1, address.ip.packed)
    )


def replace_default_route(gateway: Address, index: int, *, mtu: int = 0) -> NetlinkMessage:
    family = socket.AF_INET if gateway.version == 4 else socket.AF_INET6
    body = struct.pack("=BBBBBBBBI", family, 0, 0, 0, _MAIN_TABLE, 3, 0, 1, 0)
    if mtu:
        body += nested_attribute(_RTA_METRICS, u32_attribute(_RTAX_MTU, mtu))
    return NetlinkMessage(
        _NEWROUTE, body + netlink_attribute(5, gateway.packed) + u32_attribute(4, index), CREATE | REPLACE
    )


def replace_route(subnet: IPv6Network, index: int, source: Address, metric: int) -> NetlinkMessage:
    """Add or replace a gatewayless route to `subnet` through the device `index`, with `source` as the preferred source address."""
    body = struct.pack("=BBBBBBBBI", socket.AF_INET6, subnet.prefixlen, 0, 0, _MAIN_TABLE, 3, 0, 1, 0)
    body += (
        netlink_attribute(1, subnet.network_address.packed)
        + u32_attribute(4, index)
        + netlink_attribute(7, source.packed)
    )
    return NetlinkMessage(_NEWROUTE, body + u32_attribute(6, metric), CREATE | REPLACE)


def disable_link_local(sock: NetlinkSocket, name: str) -> None:
    """Prevent a link from generating an IPv6 link-local address. Call this before the link is brought up.

    A link with an MTU below 1280 has no IPv6. The kernel then rejects the whole message, so this setting is sent separately.
    """
    message = NetlinkMessage(_SETLINK, _ifinfo() + string_attribute(_IFLA_IFNAME, name) + _NO_LINK_LOCAL)
    sock.send_many([message], ignore=(errno.EAFNOSUPPORT,))


def get_link(sock: NetlinkSocket, name: str) -> NetworkLink | None:
    payload = _get_link_payload(sock, name)
    return _parse_link(payload) if payload else None


def _get_link_payload(sock: NetlinkSocket, name: str) -> bytes | None:
    try:
        return sock.get(NetlinkMessage(_GETLINK, _ifinfo() + string_attribute(_IFLA_IFNAME, name)))
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise
        return None


def _parse_link(payload: bytes) -> NetworkLink:
    _, _, index, flags, _ = _IFINFO.unpack_from(payload)
    attrs = parse_netlink_attributes(payload[_IFINFO.size :])
    info = parse_netlink_attributes(attrs.get(_IFLA_LINKINFO, b""))
    return NetworkLink(
        index=index,
        name=attrs[_IFLA_IFNAME].rstrip(b"\0").decode(),
        kind=info.get(1, b"").rstrip(b"\0").decode(),
        mac=attrs.get(_IFLA_ADDRESS, b"").hex(":"),
        mtu=int.from_bytes(attrs[_IFLA_MTU], "little"),
        master=int.from_bytes(attrs.get(_IFLA_MASTER, b""), "little"),
        up=bool(flags & _UP),
        alias=attrs.get(_IFLA_IFALIAS, b"").rstrip(b"\0").decode(errors="replace"),
        group=int.from_bytes(attrs.get(_IFLA_GROUP, b""), "little"),
    )


def get_vxlan(sock: NetlinkSocket, name: str) -> tuple[int, int, int, str, int] | None:
    """Return a VXLAN device's (index, VNI, port, local address, link), or None if no link has that name."""
    payload = _get_link_payload(sock, name)
    if payload is None:
        return None
    info = parse_netlink_attributes(parse_netlink_attributes(payload[_IFINFO.size :]).get(_IFLA_LINKINFO, b""))
    data = parse_netlink_attributes(info.get(2, b""))
    local = data.get(4) or data.get(17)
    vni, port = int.from_bytes(data.get(1, b""), "little"), int.from_bytes(data.get(15, b""), "big")
    link = int.from_bytes(data.get(3, b""), "little")
    return _IFINFO.unpack_from(payload)[2], vni, port, str(ip_address(local)) if local else "", link


def veth_peer_counters(sock: NetlinkSocket, name: str) -> dict[str, int] | None:
    """Return the counters of the veth's peer, named as in Docker's stats, by swapping this end's rx and tx."""
    payload = _get_link_payload(sock, name)
    if payload is None:
        return None
    values = struct.unpack_from("=8Q", parse_netlink_attributes(payload[_IFINFO.size :])[_IFLA_STATS64])
    names = ("tx_packets", "rx_packets", "tx_bytes", "rx_bytes", "tx_errors", "rx_errors", "tx_dropped", "rx_dropped")
    return dict(zip(names, values, strict=True))


def is_address_assigned(sock: NetlinkSocket, address: Address) -> bool:
    """Return whether the address is assigned to this namespace. The cost does not depend on the number of interfaces."""
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    body = struct.pack("=BBBBBBBBI", family, address.max_prefixlen, 0, 0, 0, 0, 0, 0, 0)
    body += netlink_attribute(1, address.packed)
    try:
        return sock.get(NetlinkMessage(_GETROUTE, body))[7] == _RTN_LOCAL
    except OSError:  # there is no usable route, but a local address always has one
        return False


def routed_subnets(sock: NetlinkSocket) -> Iterator[Subnet]:
    """Yield the destinations of the IPv4 and IPv6 unicast routes, excluding default routes."""
    for payload in sock.dump(NetlinkMessage(_GETROUTE, struct.pack("=BBBBBBBBI", 0, 0, 0, 0, 0, 0, 0, 0, 0))):
        length, table, kind = payload[1], payload[4], payload[7]
        destination = parse_netlink_attributes(payload[12:]).get(1)
        if destination and kind == 1 and table == _MAIN_TABLE and length:
            address = ip_address(destination)
            if not address.is_link_local and not address.is_multicast:
                yield IPv4Network((destination, length)) if address.version == 4 else IPv6Network((destination, length))


def list_links(sock: NetlinkSocket) -> Iterator[NetworkLink]:
    return (_parse_link(payload) for payload in sock.dump(NetlinkMessage(_GETLINK, _ifinfo())))


def list_bridges(sock: NetlinkSocket) -> list[NetworkLink]:
    """Return the bridges. The kernel omits the other links, unless its bridge module is not loaded."""
    request = NetlinkMessage(_GETLINK, _ifinfo() + nested_attribute(_IFLA_LINKINFO, string_attribute(1, "bridge")))
    return [link for link in map(_parse_link, sock.dump(request)) if link.kind == "bridge"]


def default_routes(sock: NetlinkSocket) -> Iterator[tuple[int, Address]]:
    """Yield (link index, gateway) for the IPv4 and IPv6 default routes."""
    for payload in sock.dump(NetlinkMessage(_GETROUTE, struct.pack("=BBBBBBBBI", 0, 0, 0, 0, 0, 0, 0, 0, 0))):
        attrs = parse_netlink_attributes(payload[12:])
        if not payload[1] and payload[4] == _MAIN_TABLE and 5 in attrs and 4 in attrs:
            yield int.from_bytes(attrs[4], "little"), ip_address(attrs[5])


def default_route_mtus(sock: NetlinkSocket) -> Iterator[tuple[int, int]]:
    """Yield (IP version, MTU) for the default routes of all tables. A multipath route counts with its first hop."""
    for version, family in ((4, socket.AF_INET), (6, socket.AF_INET6)):
        request = NetlinkMessage(_GETROUTE, struct.pack("=BBBBBBBBI", family, 0, 0, 0, 0, 0, 0, 0, 0))
        routes = [p for p in sock.dump(request) if p[0] == family and not p[1] and p[7] == _RTN_UNICAST]
        for payload in routes:
            attrs = parse_netlink_attributes(payload[12:])
            metrics = parse_netlink_attributes(attrs.get(_RTA_METRICS, b""))
            route_mtu = int.from_bytes(metrics.get(_RTAX_MTU, b""), "little")
            if index := attrs.get(_RTA_OIF) or attrs.get(_RTA_MULTIPATH, b"")[4:8]:
                yield version, route_mtu or link_mtu(sock, int.from_bytes(index, "little"))


def list_next_hops(sock: NetlinkSocket) -> Iterator[NextHop]:
    """Yield the paths of the IPv4 and IPv6 unicast routes of all tables."""
    for family, address_length in ((socket.AF_INET, 32), (socket.AF_INET6, 128)):
        request = NetlinkMessage(_GETROUTE, struct.pack("=BBBBBBBBI", family, 0, 0, 0, 0, 0, 0, 0, 0))
        routes = [p for p in sock.dump(request) if p[0] == family and p[7] == _RTN_UNICAST]
        for payload in routes:
            length = payload[1]
            for index, attrs in _list_paths(parse_netlink_attributes(payload[12:])):
                yield NextHop(index, length, length == address_length, _RTA_GATEWAY in attrs or _RTA_VIA in attrs)


def _list_paths(route: dict[int, bytes]) -> Iterator[tuple[int, dict[int, bytes]]]:
    """Yield (link index, attributes) for each path."""
    if _RTA_OIF in route:
        yield int.from_bytes(route[_RTA_OIF], "little"), route
    remaining = route.get(_RTA_MULTIPATH, b"")
    while remaining:
        length, _, _, index = _NEXT_HOP.unpack_from(remaining)
        yield index, parse_netlink_attributes(remaining[_NEXT_HOP.size : length])
        remaining = remaining[length:]


def link_mtu(sock: NetlinkSocket, index: int) -> int:
    return _parse_link(sock.get(NetlinkMessage(_GETLINK, _ifinfo(index)))).mtu


def link_names(sock: NetlinkSocket) -> dict[int, str]:
    return {link.index: link.name for link in list_links(sock)}


def list_addresses(sock: NetlinkSocket) -> Iterator[tuple[int, Address]]:
    """Yield (link index, address) for every global IPv4 and IPv6 address."""
    return ((index, interface.ip) for index, interface in list_prefixed_addresses(sock))


def list_prefixed_addresses(sock: NetlinkSocket) -> Iterator[tuple[int, Interface]]:
    """Yield (link index, address with prefix length) for every global IPv4 and IPv6 address."""
    for payload in sock.dump(NetlinkMessage(_GETADDR, struct.pack("=BBBBi", 0, 0, 0, 0, 0))):
        _, length, _, scope, index = struct.unpack_from("=BBBBi", payload)
        attrs = parse_netlink_attributes(payload[8:])
        if scope == 0:
            yield index, ip_interface((attrs.get(2) or attrs[1], length))  # IFA_LOCAL, or else IFA_ADDRESS
