"""Aborts TCP connections whose peer has stopped responding, through sock_diag(7). All calls block, so run them in a thread."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterator
from ipaddress import ip_address

from worker.network.kernel.netlink import NETLINK_SOCK_DIAG, NetlinkMessage, NetlinkSocket, netlink_attribute

MAX_UNANSWERED_PACKETS = 2  # consecutive retransmissions or probes; the third follows after 1.4 seconds or more
_LIST, _DESTROY = 20, 21  # SOCK_DIAG_BY_FAMILY and SOCK_DESTROY
_ESTABLISHED_MASK = 1 << 1
_BYTECODE, _DESTINATION_CONDITION = 1, 8  # INET_DIAG_REQ_BYTECODE and INET_DIAG_BC_D_COND
_REQUEST = struct.Struct("=BBxxI48s")  # family, protocol, states, socket ID
_SOCKET = struct.Struct("=xxxB48s12xI4x")  # unanswered packets, socket ID, owner
_CONDITION = struct.Struct("=BBHBBxxi")  # operation, jump if true, jump if false, family, prefix length, port


def abort_unresponsive_connections(address: str, port: int, uid: int) -> None:
    """Abort the user's connections to the destination that get no acknowledgments, in the calling thread's namespace.

    A peer that is merely slow to read still acknowledges, and keeps its connections. A kernel without CONFIG_INET_DIAG_DESTROY
    aborts nothing.
    """
    packed = ip_address(address).packed
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    with NetlinkSocket(NETLINK_SOCK_DIAG) as sock:
        requests = [
            NetlinkMessage(_DESTROY, _REQUEST.pack(family, socket.IPPROTO_TCP, _ESTABLISHED_MASK, socket_id))
            for unanswered, socket_id, owner in _list_connections(sock, family, packed, port)
            if owner == uid and unanswered > MAX_UNANSWERED_PACKETS
        ]
        sock.send_many(requests, ignore=(errno.ENOENT, errno.ESTALE, errno.EOPNOTSUPP))


def _list_connections(sock: NetlinkSocket, family: int, address: bytes, port: int) -> Iterator[tuple[int, bytes, int]]:
    # The kernel accepts a socket if the filter jumps exactly to its end, and rejects it if the filter jumps beyond.
    length = _CONDITION.size + len(address)
    condition = _CONDITION.pack(_DESTINATION_CONDITION, length, length + 4, family, 8 * len(address), port) + address
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _ESTABLISHED_MASK, b"") + netlink_attribute(
        _BYTECODE, condition
    )
    return map(_SOCKET.unpack_from, sock.dump(NetlinkMessage(_LIST, request)))
