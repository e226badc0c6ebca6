"""Finds and deletes conntrack flows with an outdated NAT target. All calls block and must run in a pool thread.

The kernel evaluates NAT rules only for the first packet of a flow, so UDP datagrams and TCP connection attempts keep going to the
old target. Established TCP connections close with their backend, unless its node is lost: see worker/network/liveness/.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

from worker.network.kernel import rtnl
from worker.network.kernel.netlink import (
    NETLINK_NETFILTER,
    NetlinkMessage,
    NetlinkSocket,
    nested_attribute,
    netlink_attribute,
    parse_netlink_attributes,
    u32_attribute,
)

_GET, _DELETE = 0x101, 0x102  # IPCTNL_MSG_CT_GET and _DELETE in subsystem 1
_TUPLE_ORIG, _TUPLE_REPLY, _STATUS = 1, 2, 3
_SEEN_REPLY = 2  # IPS_SEEN_REPLY
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_PROTOINFO, _PROTOINFO_TCP, _TCP_STATE = 4, 1, 1  # each is nested in the previous one
_TCP_ESTABLISHED = b"\x03"
_PROTO_NUM, _PROTO_SRC_PORT, _PROTO_DST_PORT = 1, 2, 3  # attributes of CTA_TUPLE_PROTO
_SOURCE_ATTRIBUTE = {socket.AF_INET: 1, socket.AF_INET6: 3}  # the destination attribute is this plus 1
_HEADER = struct.Struct(">BBH")
_FILTER = 25  # CTA_FILTER; kernels before 5.8 ignore it and dump all flows
_BY_SOURCE, _BY_PROTOCOL, _BY_DST_PORT = 1, 8, 32  # CTA_FILTER flags
_MAX_FILTERED_DUMPS = 10  # each dump scans the kernel's whole table
_MIN_FLOWS_TO_FILTER = 200  # an estimate of how many flows take as long to parse as a second scan
Flow = Mapping[int, bytes]  # attributes by type
DumpFilter = tuple[int, bytes]  # address family and filter attributes
PortTargets = Mapping[tuple[str, int], Collection[str]]  # (host address or "" for any, UDP port) → targets
_UNFILTERED: Sequence[DumpFilter] = ((socket.AF_UNSPEC, b""),)
_COUNT_PATH = Path("/proc/sys/net/netfilter/nf_conntrack_count")
_LIMIT_PATH = Path("/proc/sys/net/netfilter/nf_conntrack_max")


class TcpEnds(NamedTuple):
    """Identifies a TCP connection as its source sees it, before any translation."""

    source: str
    source_port: int
    destination: str
    destination_port: int

    @property
    def family(self) -> socket.AddressFamily:
        return socket.AF_INET6 if ":" in self.source else socket.AF_INET


def delete_conntrack_flows(backends: Collection[str], ports: PortTargets | None = None) -> None:
    """Delete the UDP flows and unanswered connections that are routed to `backends`, in the calling thread's namespace.

    `ports` maps each published port to its current targets. UDP flows through such a port to any other target, such as the host
    itself, predate the current forwarding rules and are also deleted.
    """
    if not (backends or ports):
        return
    stale, misrouted = {_pack_address(address) for address in backends}, _MisroutedFlows(ports or {})
    filters = [*map(_reply_source_filter, stale), *misrouted.dump_filters()]
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        matches = [
            (family, flow[_TUPLE_ORIG])
            for family, flow in _dump_flows(sock, filters)
            if (_reply_source(family, flow) in stale and (_is_udp(flow) or not _has_seen_reply(flow)))
            or misrouted.matches(family, flow)
        ]
        for family, original in matches:
            with suppress(FileNotFoundError):  # the flow has already expired
                sock.send(NetlinkMessage(_DELETE, _HEADER.pack(family, 0, 0) + nested_attribute(_TUPLE_ORIG, original)))


class _MisroutedFlows:
    """Matches UDP flows that go through a published port to a target other than the port's current backends."""

    def __init__(self, ports: PortTargets) -> None:
        self._ports = {
            (_pack_address(host) if host else b"", port.to_bytes(2)): {*map(_pack_address, targets)}
            for (host, port), targets in ports.items()
        }
        with NetlinkSocket() as sock:
            self._local_addresses = {address.packed for _, address in rtnl.list_addresses(sock)} if ports else set()

    def dump_filters(self) -> Iterator[DumpFilter]:
        for port in {port for _, port in self._ports}:
            pattern = nested_attribute(
                _TUPLE_PROTO,
                netlink_attribute(_PROTO_NUM, bytes([socket.IPPROTO_UDP])),
                netlink_attribute(_PROTO_DST_PORT, port),
            )
            for family in _SOURCE_ATTRIBUTE:
                yield family, _tuple_filter(_TUPLE_ORIG, pattern, _BY_PROTOCOL | _BY_DST_PORT)

    def matches(self, family: int, flow: Flow) -> bool:
        destination, port = (
            _tuple_address(flow, family, _TUPLE_ORIG, 1) or b"",
            _protocol_attributes(flow, _TUPLE_ORIG).get(_PROTO_DST_PORT, b""),
        )
        targets = self._ports.get((destination, port))
        if targets is None and (destination in self._local_addresses or ip_address(destination).is_loopback):
            targets = self._ports.get((b"", port))
        return targets is not None and _is_udp(flow) and _reply_source(family, flow) not in targets


def count_conntrack_flows() -> int:
    """Return the number of tracked flows in the calling thread's namespace."""
    return int(_COUNT_PATH.read_text())


def udp_dnat_targets() -> set[IPv4Address | IPv6Address]:
    """Return the DNAT targets of all UDP flows in the calling thread's namespace."""
    targets = set()
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for family, flow in _dump_flows(sock):
            if _is_udp(flow) and (target := _dnat_target(family, flow)):
                targets.add(ip_address(target))
    return targets


def find_tcp_dnat_targets(connections: Collection[TcpEnds]) -> dict[TcpEnds, str]:
    """Return the real destinations of those connections that the calling thread's namespace translates."""
    if not connections:
        return {}
    targets = {}
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for ends in connections:
            with suppress(FileNotFoundError):  # the connection is not tracked
                flow = parse_netlink_attributes(sock.get(_tcp_flow_message(_GET, ends))[_HEADER.size :])
                if target := _dnat_target(ends.family, flow):
                    targets[ends] = target
    return targets


def list_established_dnat_flows(targets: Collection[str]) -> list[TcpEnds]:
    """Return the established TCP connections that the calling thread's namespace translates to these addresses."""
    filters = [_reply_source_filter(_pack_address(address)) for address in targets]
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        return [
            _original_ends(family, flow)
            for family, flow in _dump_flows(sock, filters)
            if _is_established(flow) and _dnat_target(family, flow) in targets
        ]


def delete_tcp_flows(connections: Collection[TcpEnds]) -> None:
    if connections:
        with NetlinkSocket(NETLINK_NETFILTER) as sock:
            sock.send_many([_tcp_flow_message(_DELETE, ends) for ends in connections], ignore=(errno.ENOENT,))


def _tcp_flow_message(kind: int, ends: TcpEnds) -> NetlinkMessage:
    addresses = nested_attribute(
        _TUPLE_IP,
        netlink_attribute(_SOURCE_ATTRIBUTE[ends.family], _pack_address(ends.source)),
        netlink_attribute(_SOURCE_ATTRIBUTE[ends.family] + 1, _pack_address(ends.destination)),
    )
    ports = nested_attribute(
        _TUPLE_PROTO,
        netlink_attribute(_PROTO_NUM, bytes([socket.IPPROTO_TCP])),
        netlink_attribute(_PROTO_SRC_PORT, ends.source_port.to_bytes(2)),
        netlink_attribute(_PROTO_DST_PORT, ends.destination_port.to_bytes(2)),
    )
    return NetlinkMessage(kind, _HEADER.pack(ends.family, 0, 0) + nested_attribute(_TUPLE_ORIG, addresses, ports))


def _original_ends(family: int, flow: Flow) -> TcpEnds:
    ports = _protocol_attributes(flow, _TUPLE_ORIG)
    return TcpEnds(
        source=socket.inet_ntop(family, _tuple_address(flow, family, _TUPLE_ORIG, 0) or b""),
        source_port=int.from_bytes(ports[_PROTO_SRC_PORT]),
        destination=socket.inet_ntop(family, _tuple_address(flow, family, _TUPLE_ORIG, 1) or b""),
        destination_port=int.from_bytes(ports[_PROTO_DST_PORT]),
    )


def _dnat_target(family: int, flow: Flow) -> str:
    """Return the address to which the flow's destination is translated, or "" if it is not."""
    source = _reply_source(family, flow)
    if source is None or source == _tuple_address(flow, family, _TUPLE_ORIG, 1):
        return ""
    return socket.inet_ntop(family, source)


def _is_established(flow: Flow) -> bool:
    tcp = parse_netlink_attributes(flow.get(_PROTOINFO, b"")).get(_PROTOINFO_TCP, b"")
    return parse_netlink_attributes(tcp).get(_TCP_STATE) == _TCP_ESTABLISHED


def _dump_flows(sock: NetlinkSocket, filters: Sequence[DumpFilter] = _UNFILTERED) -> Iterator[tuple[int, Flow]]:
    """Yield (address family, flow) for each match, and possibly other flows. One that matches several filters can be repeated.

    Each dump scans the table shared by all namespaces, which takes many milliseconds. In a busy namespace, filtering in the
    kernel is still far cheaper than parsing every flow.
    """
    flow_count = count_conntrack_flows()
    if not flow_count:
        return

    max_dumps = _MAX_FILTERED_DUMPS if flow_count >= _MIN_FLOWS_TO_FILTER else 1
    if len(filters) > max_dumps:
        filters = _UNFILTERED
    for family, criteria in filters:
        for payload in sock.dump(NetlinkMessage(_GET, _HEADER.pack(family, 0, 0) + criteria)):
            yield payload[0], parse_netlink_attributes(payload[4:])


def _reply_source_filter(address: bytes) -> DumpFilter:
    family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
    return family, _tuple_filter(
        _TUPLE_REPLY, nested_attribute(_TUPLE_IP, netlink_attribute(_SOURCE_ATTRIBUTE[family], address)), _BY_SOURCE
    )


def _tuple_filter(direction: int, pattern: bytes, flags: int) -> bytes:
    """Build a filter for flows whose tuple in `direction` matches `pattern`. `flags` selects the fields to compare."""
    parts = (u32_attribute(side, flags if side == direction else 0) for side in (_TUPLE_ORIG, _TUPLE_REPLY))
    return nested_attribute(direction, pattern) + nested_attribute(_FILTER, *parts)


def _reply_source(family: int, flow: Flow) -> bytes | None:
    return _tuple_address(flow, family, _TUPLE_REPLY, 0)


def _tuple_address(flow: Flow, family: int, direction: int, end: int) -> bytes | None:
    """Return an address of the tuple in `direction`: the source if `end` is 0, or the destination if it is 1."""
    ends = parse_netlink_attributes(parse_netlink_attributes(flow.get(direction, b"")).get(_TUPLE_IP, b""))
    return ends.get(_SOURCE_ATTRIBUTE.get(socket.AddressFamily(family), 0) + end)


def _is_udp(flow: Flow) -> bool:
    return _protocol_attributes(flow, _TUPLE_REPLY).get(_PROTO_NUM, b"\0")[0] == socket.IPPROTO_UDP


def _protocol_attributes(flow: Flow, direction: int) -> Flow:
    return parse_netlink_attributes(parse_netlink_attributes(flow.get(direction, b"")).get(_TUPLE_PROTO, b""))


def _has_seen_reply(flow: Flow) -> bool:
    return bool(int.from_bytes(flow.get(_STATUS, b"")) & _SEEN_REPLY)


def _pack_address(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)


def read_conntrack_limit() -> int | None:
    """Return the most entries that the table can have, or None if it has no limit or the kernel tracks no connections."""
    try:
        return int(_LIMIT_PATH.read_text()) or None
    except OSError:
        return None
