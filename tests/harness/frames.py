"""Builds and sends raw Ethernet frames, as a container with CAP_NET_RAW can."""

import socket
import struct
from ipaddress import ip_address
from pathlib import Path

from tests.harness.machine import run_in_netns

ARP, IPV4, IPV6 = 0x0806, 0x0800, 0x86DD
BROADCAST_MAC = "ff:ff:ff:ff:ff:ff"
_UDP, _ICMP6 = 17, 58


def send(namespace: Path, interface: str, *frames: bytes) -> None:
    def send_frames() -> None:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
            sock.bind((interface, 0))
            for frame in frames:
                sock.send(frame)

    run_in_netns(namespace, send_frames)


def frame(source: str, target: str, kind: int, payload: bytes) -> bytes:
    return _mac(target) + _mac(source) + struct.pack("!H", kind) + payload


def udp(source: str, target: str, port: int, data: bytes) -> bytes:
    """Build an IPv4 or IPv6 packet that carries a UDP datagram."""
    segment = struct.pack("!HHHH", 4321, port, 8 + len(data), 0) + data
    if ":" in source:
        return _ip6(source, target, _UDP, segment, 6)
    head = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 20 + len(segment), 1, 0, 64, _UDP, 0, _ip(source), _ip(target))
    return head[:10] + struct.pack("!H", _checksum(head)) + head[12:] + segment


def arp_reply(mac: str, ip: str, target_mac: str, target_ip: str) -> bytes:
    head = struct.pack("!HHBBH", 1, IPV4, 6, 4, 2)
    return head + _mac(mac) + _ip(ip) + _mac(target_mac) + _ip(target_ip)


def neighbor_advertisement(source: str, about: str, mac: str, target: str = "ff02::1") -> bytes:
    """Build a neighbor advertisement with the override flag set."""
    body = struct.pack("!I", 0x20000000) + _ip(about) + b"\x02\x01" + _mac(mac)
    return _ip6(source, target, _ICMP6, b"\x88\x00\x00\x00" + body, 2)


def router_advertisement(source: str, prefix: str) -> bytes:
    """Build a router advertisement that announces a default gateway and an on-link prefix."""
    option = struct.pack("!BBBBIII", 3, 4, 64, 0xC0, 3600, 3600, 0) + _ip(prefix)
    return _ip6(source, "ff02::1", _ICMP6, b"\x86\x00\x00\x00" + struct.pack("!BBHII", 64, 0, 1800, 0, 0) + option, 2)


def _ip6(source: str, target: str, protocol: int, segment: bytes, offset: int) -> bytes:
    """Build an IPv6 packet, writing the checksum at `offset` in the segment."""
    pseudo = _ip(source) + _ip(target) + struct.pack("!II", len(segment), protocol)
    segment = segment[:offset] + struct.pack("!H", _checksum(pseudo + segment)) + segment[offset + 2 :]
    return struct.pack("!IHBB", 0x60000000, len(segment), protocol, 255) + _ip(source) + _ip(target) + segment


def _checksum(data: bytes) -> int:
    total = sum(struct.unpack(f"!{len(data) // 2 + len(data) % 2}H", data + b"\0" * (len(data) % 2)))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF or 0xFFFF


def _ip(address: str) -> bytes:
    return ip_address(address).packed


def _mac(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
