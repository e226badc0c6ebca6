"""Inspects and aborts TCP connections through sock_diag(7). All calls block, so run them in a thread."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from common.net.tcp_sockets import ESTABLISHED, read_tcp_sockets
from worker.network.kernel.conntrack import TcpEnds
from worker.network.kernel.netlink import (
    NETLINK_SOCK_DIAG,
    NetlinkMessage,
    NetlinkSocket,
    netlink_attribute,
    parse_netlink_attributes,
)

MAX_UNANSWERED_PACKETS = 2  # consecutive retransmissions or probes; the third follows after 1.4 seconds or more
_LIST, _DESTROY = 20, 21  # SOCK_DIAG_BY_FAMILY and SOCK_DESTROY
_ESTABLISHED, _SYN_SENT, _FIN_WAIT1, _FIN_WAIT2 = 1, 2, 4, 5
_ESTABLISHED_MASK = 1 << _ESTABLISHED
_WAITING_MASK = sum(1 << state for state in (_ESTABLISHED, _SYN_SENT, _FIN_WAIT1, _FIN_WAIT2))
_INFO = 2  # INET_DIAG_INFO
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
_BYTECODE, _DESTINATION_CONDITION = 1, 8  # INET_DIAG_REQ_BYTECODE and INET_DIAG_BC_D_COND
_REQUEST = struct.Struct("=BBBxI48s")  # family, protocol, extensions, states, socket ID
_SOCKET = struct.Struct("=xxxB48s12xI4x")  # unanswered packets, socket ID, owner
_SOCKET_ID = struct.Struct(">HH16s16s")  # local and remote port, local and remote address
_LAST_RECEIVED = struct.Struct("=52xII")  # tcpi_last_data_recv and tcpi_last_ack_recv, in milliseconds
_CONDITION = struct.Struct("=BBHBBxxi")  # operation, jump if true, jump if false, family, prefix length, port


class TcpSocket(NamedTuple):
    """Describes a socket, which is the source of `ends`. `silence` is the seconds since it received a packet, or 0 if unknown."""

    family: int
    id: bytes
    ends: TcpEnds
    silence: float


def abort_unresponsive_connections(address: str, port: int, uid: int) -> None:
    """Abort the user's connections to the destination that get no acknowledgments, in the calling thread's namespace.

    A peer that is merely slow to read still acknowledges, and keeps its connections. A kernel without CONFIG_INET_DIAG_DESTROY
    aborts nothing.
    """
    packed = ip_address(address).packed
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    with NetlinkSocket(NETLINK_SOCK_DIAG) as sock:
        unresponsive = [
            (family, socket_id)
            for unanswered, socket_id, owner in _list_connections(sock, family, packed, port)
            if owner == uid and unanswered > MAX_UNANSWERED_PACKETS
        ]
        _destroy_sockets(sock, unresponsive)


def find_connection_owner(ends: TcpEnds) -> int | None:
    """Return the UID of the established local socket that is the source of `ends`, if there is one."""
    with suppress(OSError):
        if (owner := _query_connection_owner(ends)) is not None:
            return owner
    return _read_connection_owner(ends)  # a kernel without sock_diag fails, or lists nothing


def _read_connection_owner(ends: TcpEnds) -> int | None:
    """Search the tables in /proc, which is slow on a host with many connections."""
    for each in read_tcp_sockets(Path("/proc/thread-self/net"), listening=False):
        if each.state != ESTABLISHED:  # a closed socket can appear to be root's
            continue
        if TcpEnds(str(each.local_address), each.local_port, str(each.remote_address), each.remote_port) == ends:
            return each.uid
    return None


def _query_connection_owner(ends: TcpEnds) -> int | None:
    with NetlinkSocket(NETLINK_SOCK_DIAG) as sock:
        for family in (socket.AF_INET, socket.AF_INET6):
            _, source_port, _, destination_port = ends
            ports = _SOCKET_ID.pack(source_port, destination_port, b"", b"")  # the kernel filters only by port
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, _ESTABLISHED_MASK, ports)
            for payload in sock.dump(NetlinkMessage(_LIST, request)):
                if _parse_socket(payload).ends == ends:
                    _, _, owner = _SOCKET.unpack_from(payload)
                    return int(owner)
    return None


def list_waiting_sockets() -> list[TcpSocket]:
    """Return the sockets in the calling thread's namespace that may still receive data from their peer."""
    return [*map(_parse_socket, _dump_with_info(_WAITING_MASK))]


def list_sockets_of_user(uid: int) -> list[TcpSocket]:
    """Return those of `list_waiting_sockets` that the user owns."""
    return [_parse_socket(each) for each in _dump_with_info(_WAITING_MASK) if _SOCKET.unpack_from(each)[2] == uid]


def _dump_with_info(states: int) -> Iterator[bytes]:
    with NetlinkSocket(NETLINK_SOCK_DIAG) as sock:
        for family in (socket.AF_INET, socket.AF_INET6):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, 1 << (_INFO - 1), states, b"")
            yield from sock.dump(NetlinkMessage(_LIST, request))


def abort_sockets(sockets: Iterable[TcpSocket]) -> None:
    """Make the sockets' pending and future calls fail. A kernel without CONFIG_INET_DIAG_DESTROY aborts nothing."""
    with NetlinkSocket(NETLINK_SOCK_DIAG) as sock:
        _destroy_sockets(sock, [(entry.family, entry.id) for entry in sockets])


def _destroy_sockets(sock: NetlinkSocket, sockets: Iterable[tuple[int, bytes]]) -> None:
    requests = [NetlinkMessage(_DESTROY, _REQUEST.pack(family, socket.IPPROTO_TCP, 0, 0, id)) for family, id in sockets]
    sock.send_many(requests, ignore=(errno.ENOENT, errno.ESTALE, errno.EOPNOTSUPP))


def _parse_socket(payload: bytes) -> TcpSocket:
    family, state = payload[:2]
    _, socket_id, _ = _SOCKET.unpack_from(payload)
    local_port, remote_port, local, remote = _SOCKET_ID.unpack_from(socket_id)
    ends = TcpEnds(_format_address(family, local), local_port, _format_address(family, remote), remote_port)

    info = parse_netlink_attributes(payload[_SOCKET.size :]).get(_INFO)
    silence = min(_LAST_RECEIVED.unpack_from(info)) / 1000 if info and state != _SYN_SENT else 0.0
    return TcpSocket(family, socket_id, ends, silence)


def _format_address(family: int, packed: bytes) -> str:
    """Return the address as it appears in packets. Java, for one, opens IPv4 connections on IPv6 sockets."""
    if family == socket.AF_INET:
        return socket.inet_ntoa(packed[:4])
    if packed.startswith(_IPV4_MAPPED_PREFIX):
        return socket.inet_ntoa(packed[-4:])
    return socket.inet_ntop(family, packed)


def _list_connections(sock: NetlinkSocket, family: int, address: bytes, port: int) -> Iterator[tuple[int, bytes, int]]:
    # The kernel accepts a socket if the filter jumps exactly to its end, and rejects it if the filter jumps beyond.
    length = _CONDITION.size + len(address)
    condition = _CONDITION.pack(_DESTINATION_CONDITION, length, length + 4, family, 8 * len(address), port) + address
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, _ESTABLISHED_MASK, b"") + netlink_attribute(
        _BYTECODE, condition
    )
    return map(_SOCKET.unpack_from, sock.dump(NetlinkMessage(_LIST, request)))
