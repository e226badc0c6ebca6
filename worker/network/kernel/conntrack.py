"""Forgetting tracked flows that lead where they no longer should: a client's datagrams, and its tries to connect, would go on there.

The kernel asks the rules about the first packet of a flow alone. A TCP connection that was answered ends with its backend, and a new one is
balanced anew. Blocking: for pool threads.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from worker.network.kernel import rtnl
from worker.network.kernel.netlink import (
    NETLINK_NETFILTER,
    Message,
    NetlinkSocket,
    attribute,
    nested,
    parse_attributes,
    u32,
)

_GET, _DELETE = 0x101, 0x102  # IPCTNL_MSG_CT_GET and _DELETE of subsystem 1
_TUPLE_ORIG, _TUPLE_REPLY, _STATUS = 1, 2, 3
_SEEN_REPLY = 2  # IPS_SEEN_REPLY
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_PROTO_NUM, _PROTO_DST_PORT = 1, 3  # of a protocol
_SOURCE_ATTRIBUTE = {socket.AF_INET: 1, socket.AF_INET6: 3}  # the destination is the next one
_HEADER = struct.Struct(">BBH")
_FILTER = 25  # CTA_FILTER, of Linux 5.8: older ones show all flows
_BY_SOURCE, _BY_PROTOCOL, _BY_DST_PORT = 1, 8, 32  # its flags
_MAX_FILTERED_DUMPS = 10  # questions; the kernel goes through its whole table for each
Flow = Mapping[int, bytes]  # attributes by kind
DumpFilter = tuple[int, bytes]  # an address family, and attributes that say which of its flows
PortTargets = Mapping[
    tuple[str, int], Collection[str]
]  # (own address or "" for all, UDP port) → addresses that it leads to
_UNFILTERED: Sequence[DumpFilter] = ((socket.AF_UNSPEC, b""),)
_COUNT_PATH = Path("/proc/sys/net/netfilter/nf_conntrack_count")


def delete_flows(backends: Collection[str], ports: PortTargets | None = None) -> None:
    """Delete what the calling thread's namespace leads to `backends`: UDP flows, and connections that have no answer yet.

    Delete also the UDP flows to `ports` that lead elsewhere, as to this host itself: they began before the ports led to where they do now.
    """
    if not (backends or ports):
        return
    gone, strays = {_pack_address(address) for address in backends}, _MisroutedFlows(ports or {})
    questions = [*map(_reply_source_filter, gone), *strays.dump_filters()]
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        found = [
            (family, flow[_TUPLE_ORIG])
            for family, flow in _dump_flows(sock, questions if len(questions) <= _MAX_FILTERED_DUMPS else _UNFILTERED)
            if (_reply_source(family, flow) in gone and (_is_udp(flow) or not _has_seen_reply(flow)))
            or strays.matches(family, flow)
        ]
        for family, original in found:
            with suppress(FileNotFoundError):  # it ended by itself
                sock.send(Message(_DELETE, _HEADER.pack(family, 0, 0) + nested(_TUPLE_ORIG, original)))


class _MisroutedFlows:
    """Flows to ports of the calling thread's namespace that lead elsewhere than those do."""

    def __init__(self, ports: PortTargets) -> None:
        self._ports = {
            (_pack_address(own) if own else b"", port.to_bytes(2)): {*map(_pack_address, led)}
            for (own, port), led in ports.items()
        }
        with NetlinkSocket() as sock:
            self._local_addresses = {address.packed for _, address in rtnl.list_addresses(sock)} if ports else set()

    def dump_filters(self) -> Iterator[DumpFilter]:
        for port in {port for _, port in self._ports}:
            sent = nested(
                _TUPLE_PROTO, attribute(_PROTO_NUM, bytes([socket.IPPROTO_UDP])), attribute(_PROTO_DST_PORT, port)
            )
            for family in _SOURCE_ATTRIBUTE:
                yield family, _tuple_filter(_TUPLE_ORIG, sent, _BY_PROTOCOL | _BY_DST_PORT)

    def matches(self, family: int, flow: Flow) -> bool:
        asked, port = (
            _tuple_address(flow, family, _TUPLE_ORIG, 1) or b"",
            _protocol_attributes(flow, _TUPLE_ORIG).get(_PROTO_DST_PORT, b""),
        )
        led = self._ports.get((asked, port))
        if led is None and (asked in self._local_addresses or ip_address(asked).is_loopback):
            led = self._ports.get((b"", port))
        return led is not None and _is_udp(flow) and _reply_source(family, flow) not in led


def count_flows() -> int:
    """Connections that the calling thread's namespace tracks."""
    return int(_COUNT_PATH.read_text())


def udp_dnat_targets() -> set[IPv4Address | IPv6Address]:
    """Addresses to which the calling thread's namespace leads UDP flows that were sent to another one."""
    found = set()
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for family, flow in _dump_flows(sock):
            asked, answers = _tuple_address(flow, family, _TUPLE_ORIG, 1), _reply_source(family, flow)
            if _is_udp(flow) and answers and answers != asked:
                found.add(ip_address(answers))
    return found


def _dump_flows(sock: NetlinkSocket, questions: Iterable[DumpFilter] = _UNFILTERED) -> Iterator[tuple[int, Flow]]:
    """Each with its address family, perhaps more than once. The kernel looks for them through the table of all namespaces, for many ms;
    to read one takes longer by far than to have the kernel pass over it."""
    if not count_flows():
        return
    for family, which in questions:
        for payload in sock.dump(Message(_GET, _HEADER.pack(family, 0, 0) + which)):
            yield payload[0], parse_attributes(payload[4:])


def _reply_source_filter(address: bytes) -> DumpFilter:
    family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
    return family, _tuple_filter(
        _TUPLE_REPLY, nested(_TUPLE_IP, attribute(_SOURCE_ATTRIBUTE[family], address)), _BY_SOURCE
    )


def _tuple_filter(direction: int, like: bytes, by: int) -> bytes:
    """Flows that are in this direction as `like` says, as far as the parts `by` go."""
    parts = (u32(one, by if one == direction else 0) for one in (_TUPLE_ORIG, _TUPLE_REPLY))
    return nested(direction, like) + nested(_FILTER, *parts)


def _reply_source(family: int, flow: Flow) -> bytes | None:
    """The address from where a flow is answered."""
    return _tuple_address(flow, family, _TUPLE_REPLY, 0)


def _tuple_address(flow: Flow, family: int, direction: int, end: int) -> bytes | None:
    """`end`: 0 the source, 1 the destination."""
    ends = parse_attributes(parse_attributes(flow.get(direction, b"")).get(_TUPLE_IP, b""))
    return ends.get(_SOURCE_ATTRIBUTE.get(socket.AddressFamily(family), 0) + end)


def _is_udp(flow: Flow) -> bool:
    return _protocol_attributes(flow, _TUPLE_REPLY).get(_PROTO_NUM, b"\0")[0] == socket.IPPROTO_UDP


def _protocol_attributes(flow: Flow, direction: int) -> Flow:
    return parse_attributes(parse_attributes(flow.get(direction, b"")).get(_TUPLE_PROTO, b""))


def _has_seen_reply(flow: Flow) -> bool:
    return bool(int.from_bytes(flow.get(_STATUS, b"")) & _SEEN_REPLY)


def _pack_address(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
