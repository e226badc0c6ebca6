"""Sends ICMP echo requests and TCP segments through raw sockets."""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Collection
from contextlib import suppress
from ipaddress import ip_address

from worker.network.kernel.conntrack import TcpEnds
from worker.network.kernel.socket_buffers import set_receive_buffer, set_send_buffer

PING_ATTEMPTS = 8
PING_INTERVAL = 0.25  # seconds
_ECHO_REQUEST = {socket.AF_INET: 8, socket.AF_INET6: 128}
_ECHO_REPLY = {socket.AF_INET: 0, socket.AF_INET6: 129}
_ICMP_CHECKSUM_OFFSET = 2
_TCP_CHECKSUM_OFFSET = 16
_TCP_HEADER = struct.Struct(">HH8xBBH4x")  # ports, length, flags, window
_TCP_ACK = 0x10
_BUFFER_SIZE = 4 << 20  # bytes; holds the packets of one attempt
_MAX_READS = 4096  # per attempt, so that a flood cannot hold the thread


def open_ping_socket(version: int, interface: str = "") -> socket.socket:
    """Open a socket for this IP version in the calling thread's namespace. Raises OSError."""
    if version == 4:
        sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    else:
        sock = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
        set_send_buffer(sock, _BUFFER_SIZE)
        set_receive_buffer(sock, _BUFFER_SIZE)
    except OSError:
        sock.close()
        raise
    return sock


async def find_silent_addresses(sock: socket.socket, addresses: Collection[str]) -> set[str]:
    """Return the addresses that respond to none of several pings. Attempts are counted, so a stalled caller blames no peer."""
    silent = set(addresses)
    for _ in range(PING_ATTEMPTS):
        await asyncio.to_thread(_send_pings, sock, silent)
        await asyncio.sleep(PING_INTERVAL)
        silent -= await asyncio.to_thread(_read_responders, sock)
        if not silent:
            break
    return silent


def _send_pings(sock: socket.socket, addresses: Collection[str]) -> None:
    request = bytes([_ECHO_REQUEST[sock.family], 0, 0, 0]) + os.urandom(4)
    if sock.family == socket.AF_INET:  # the kernel computes the checksum of ICMPv6
        request = _with_checksum(request, _ICMP_CHECKSUM_OFFSET)
    for address in addresses:
        with suppress(OSError):  # counts as a lost packet
            sock.sendto(request, (address, 0))


def _read_responders(sock: socket.socket) -> set[str]:
    responders = set()
    with suppress(BlockingIOError):
        for _ in range(_MAX_READS):
            packet, sender = sock.recvfrom(128)
            ip_header_length = 4 * (packet[0] & 0xF) if sock.family == socket.AF_INET else 0
            if packet.startswith(bytes([_ECHO_REPLY[sock.family]]), ip_header_length):
                responders.add(sender[0])
    return responders


def provoke_tcp_reset(ends: TcpEnds) -> None:
    """Make this host reset a client's connection that it no longer forwards. Raises OSError.

    A reset needs the exact sequence number, which only the client knows. A segment with a wrong one makes the client send an
    acknowledgment, and the kernel responds to that with a valid reset.
    """
    segment = _TCP_HEADER.pack(ends.destination_port, ends.source_port, _TCP_HEADER.size << 2, _TCP_ACK, 0xFFFF)
    addresses = ip_address(ends.destination).packed + ip_address(ends.source).packed
    pseudo_header = addresses + struct.pack(">HH", socket.IPPROTO_TCP, len(segment))
    with socket.socket(ends.family, socket.SOCK_RAW, socket.IPPROTO_TCP) as sock:
        sock.bind((ends.destination, 0))
        sock.sendto(_with_checksum(segment, _TCP_CHECKSUM_OFFSET, pseudo_header), (ends.source, 0))


def _with_checksum(packet: bytes, offset: int, pseudo_header: bytes = b"") -> bytes:
    """Fill in the Internet checksum of a packet of even length. The one's complement sum of its words is its value modulo 0xFFFF."""
    checksum = -int.from_bytes(pseudo_header + packet) % 0xFFFF
    return packet[:offset] + checksum.to_bytes(2) + packet[offset + 2 :]
