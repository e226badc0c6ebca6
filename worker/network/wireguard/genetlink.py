"""Builds and parses the generic netlink messages of kernel WireGuard. Constants are from <linux/wireguard.h>.

Only `wireguard_netlink_family_id` performs I/O. A message holds at most 64 KiB of peers, so long peer lists are split.
"""

from __future__ import annotations

import base64
import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import ip_address
from itertools import islice

from msgspec.structs import replace

from worker.network.kernel.netlink import (
    NetlinkMessage,
    NetlinkSocket,
    iter_netlink_attributes,
    nested_attribute,
    netlink_attribute,
    parse_netlink_attributes,
    string_attribute,
    u8_attribute,
    u32_attribute,
)
from worker.network.wireguard.config import WireGuardChanges, WireGuardConfig, WireGuardPeer

NETLINK_GENERIC = 16
_CONTROL, _GET_FAMILY, _FAMILY_ID, _FAMILY_NAME = 0x10, 3, 1, 2
_GET_DEVICE, _SET_DEVICE = 0, 1
_IFNAME, _PRIVATE_KEY, _LISTEN_PORT, _PEERS = 2, 3, 6, 8
_PUBLIC_KEY, _PEER_FLAGS, _ENDPOINT, _KEEPALIVE, _ALLOWED = 1, 3, 4, 5, 9
_REMOVE_ME, _REPLACE_ALLOWED = 1, 2
_IP_FAMILY, _IP_ADDRESS, _IP_LENGTH = 1, 2, 3
_MAX_PEERS_PER_MESSAGE = 200


def wireguard_netlink_family_id(sock: NetlinkSocket) -> int:
    """Return WireGuard's generic netlink family ID. Raises FileNotFoundError if the kernel lacks WireGuard."""
    attrs = parse_netlink_attributes(
        sock.get(NetlinkMessage(_CONTROL, _header(_GET_FAMILY) + string_attribute(_FAMILY_NAME, "wireguard")))[4:]
    )
    return int.from_bytes(attrs[_FAMILY_ID], "little")


def wireguard_get_message(family: int, interface: str) -> NetlinkMessage:
    return NetlinkMessage(family, _header(_GET_DEVICE) + string_attribute(_IFNAME, interface))


def wireguard_set_messages(family: int, interface: str, changes: WireGuardChanges) -> list[NetlinkMessage]:
    device = b""
    if changes.private:
        device += netlink_attribute(_PRIVATE_KEY, changes.private)
    if changes.port:
        device += netlink_attribute(_LISTEN_PORT, struct.pack("=H", changes.port))
    peers = [*map(_encode_peer_removal, changes.remove), *(_encode_peer(*item) for item in changes.set.items())]
    prefix = _header(_SET_DEVICE) + string_attribute(_IFNAME, interface)
    parts = [prefix + device] if device else []
    return [
        NetlinkMessage(family, body)
        for body in (*parts, *(prefix + nested_attribute(_PEERS, *batch) for batch in _batches(peers)))
    ]


def parse_wireguard_dump(payloads: Iterable[bytes]) -> WireGuardConfig:
    """Parse a device's configuration from a dump. A peer may continue in the next message."""
    private, port = b"", 0
    remotes: dict[str, WireGuardPeer] = {}
    for payload in payloads:
        attrs = parse_netlink_attributes(payload[4:])
        private = attrs.get(_PRIVATE_KEY, private)
        port = int.from_bytes(attrs[_LISTEN_PORT], "little") if _LISTEN_PORT in attrs else port
        for _, peer in iter_netlink_attributes(attrs.get(_PEERS, b"")):
            key, remote = _parse_peer(parse_netlink_attributes(peer))
            before = remotes.get(key, WireGuardPeer())
            allowed = remote.allowed or before.allowed
            remotes[key] = replace(remote if remote.port else before, allowed=allowed)
    return WireGuardConfig(private, port, remotes)


def _header(command: int) -> bytes:
    return struct.pack("=BBH", command, 1, 0)


def _batches(peers: Iterable[bytes]) -> Iterator[list[bytes]]:
    rest = iter(peers)
    while batch := list(islice(rest, _MAX_PEERS_PER_MESSAGE)):
        yield batch


def _encode_peer_removal(key: str) -> bytes:
    return nested_attribute(
        0, netlink_attribute(_PUBLIC_KEY, base64.b64decode(key)), u32_attribute(_PEER_FLAGS, _REMOVE_ME)
    )


def _encode_peer(key: str, remote: WireGuardPeer) -> bytes:
    allowed = ip_address(remote.allowed)
    return nested_attribute(
        0,
        netlink_attribute(_PUBLIC_KEY, base64.b64decode(key)),
        u32_attribute(_PEER_FLAGS, _REPLACE_ALLOWED),
        netlink_attribute(_ENDPOINT, _encode_sockaddr(remote.host, remote.port)),
        netlink_attribute(_KEEPALIVE, struct.pack("=H", remote.keepalive)),
        nested_attribute(
            _ALLOWED,
            nested_attribute(
                0,
                netlink_attribute(_IP_FAMILY, struct.pack("=H", socket.AF_INET6)),
                netlink_attribute(_IP_ADDRESS, allowed.packed),
                u8_attribute(_IP_LENGTH, allowed.max_prefixlen),
            ),
        ),
    )


def _parse_peer(peer: dict[int, bytes]) -> tuple[str, WireGuardPeer]:
    key = base64.b64encode(peer[_PUBLIC_KEY]).decode()
    host, port = _parse_sockaddr(peer.get(_ENDPOINT, b""))
    allowed = ""
    for _, entry in iter_netlink_attributes(peer.get(_ALLOWED, b"")):
        attrs = parse_netlink_attributes(entry)
        length = attrs[_IP_LENGTH][0]
        address = ip_address(attrs[_IP_ADDRESS])
        allowed = str(address) if length == address.max_prefixlen else f"{address}/{length}"
    return key, WireGuardPeer(host, port, allowed, int.from_bytes(peer.get(_KEEPALIVE, b""), "little"))


def _encode_sockaddr(host: str, port: int) -> bytes:
    address = ip_address(host)
    if address.version == 4:
        return struct.pack("=H", socket.AF_INET) + struct.pack("!H", port) + address.packed + bytes(8)
    return struct.pack("=H", socket.AF_INET6) + struct.pack("!HI", port, 0) + address.packed + bytes(4)


def _parse_sockaddr(data: bytes) -> tuple[str, int]:
    if len(data) < 8:
        return "", 0
    port = int.from_bytes(data[2:4], "big")
    packed = data[4:8] if int.from_bytes(data[:2], "little") == socket.AF_INET else data[8:24]
    return str(ip_address(packed)), port
