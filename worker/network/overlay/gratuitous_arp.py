"""Resets neighbor caches after a container with a custom MAC address is removed. All calls block and must run in a pool thread.

Nodes and containers expect the MAC address derived from the IP address (worker/network/model/ipam.py). Only neighbors on the same
bridge learn a custom MAC address, through ARP or NDP. Without an announcement, they would keep using the custom address after the IP
address is reassigned or the container moves to another node.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address

from worker.network.kernel.netlink import NetlinkSocket
from worker.network.overlay import forwarding

_BROADCAST_MAC = b"\xff" * 6
_ALL_NODES, _ALL_NODES_MAC = IPv6Address("ff02::1").packed, b"\x33\x33\x00\x00\x00\x01"
_ARP, _IPV6, _ICMPV6 = b"\x08\x06", b"\x86\xdd", 58
_ADVERTISEMENT, _OVERRIDE, _TARGET_MAC = 136, 0x20000000, 2


def announce_mac(bridge: str, addresses: Iterable[IPv4Address | IPv6Address], mac: str) -> None:
    """Announce that `addresses` are at `mac`, and delete the host's neighbor entries. Do nothing if the bridge is missing."""
    ips = [*addresses]
    try:
        index = socket.if_nametoindex(bridge)
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
            sender.bind((bridge, 0))
            for address in ips:
                sender.send(build_mac_announcement(address, bytes.fromhex(mac.replace(":", ""))))
    except OSError:
        return
    with NetlinkSocket() as sock:
        sock.send_many([forwarding.delete_neighbor(index, str(address)) for address in ips], ignore=(errno.ENOENT,))


def build_mac_announcement(address: IPv4Address | IPv6Address, mac: bytes) -> bytes:
    """Build a gratuitous ARP reply or an unsolicited neighbor advertisement."""
    ip = address.packed
    if isinstance(address, IPv4Address):
        return _BROADCAST_MAC + mac + _ARP + struct.pack("!HHBBH", 1, 0x0800, 6, 4, 2) + (mac + ip) * 2
    body = struct.pack("!I", _OVERRIDE) + ip + struct.pack("!BB", _TARGET_MAC, 1) + mac
    size = len(body) + 4
    pseudo = ip + _ALL_NODES + struct.pack("!II", size, _ICMPV6)
    message = (
        struct.pack("!BBH", _ADVERTISEMENT, 0, _internet_checksum(pseudo + bytes([_ADVERTISEMENT, 0, 0, 0]) + body))
        + body
    )
    return _ALL_NODES_MAC + mac + _IPV6 + struct.pack("!IHBB", 6 << 28, size, _ICMPV6, 255) + ip + _ALL_NODES + message


def _internet_checksum(data: bytes) -> int:
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
