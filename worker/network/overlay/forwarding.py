"""Computes the forwarding and neighbor entries for containers on other nodes, and builds the netlink messages that apply them.

A VXLAN device neither learns nor floods. Each peer therefore needs three static entries: an FDB entry in the tunnel (MAC address
→ host), an FDB entry in the bridge (MAC address → tunnel), and a neighbor entry in the tunnel (IP address → MAC address). The
tunnel uses the last one to respond to ARP and NDP requests on the peer's behalf.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator
from functools import lru_cache
from ipaddress import ip_address

import msgspec

from common.notation.macs import mac_from_ip
from common.protocol.wire import Peer
from worker.network.kernel.netlink import (
    CREATE,
    REPLACE,
    NetlinkMessage,
    NetlinkSocket,
    netlink_attribute,
    parse_netlink_attributes,
)

_NEWNEIGH, _DELNEIGH, _GETNEIGH = 28, 29, 30
_NDMSG = struct.Struct("=BxxxiHBB")  # family, interface, state, flags, type
_AF_BRIDGE = 7
_DST, _LLADDR = 1, 2
_STATIC = 0x40 | 0x02  # NOARP, REACHABLE: never probed or aged, and not local to the bridge
_PERMANENT = 0x80
_SELF, _MASTER = 0x02, 0x04


class VxlanForwardingEntries(msgspec.Struct, frozen=True):
    """Holds a tunnel's entries. `fdb` maps MAC addresses to hosts, and `neighbors` maps IP addresses to MAC addresses."""

    fdb: dict[str, str] = {}
    neighbors: dict[str, str] = {}


def desired_fdb_entries(peers: Iterable[Peer]) -> VxlanForwardingEntries:
    """Compute the entries for the peers. As for local endpoints, the MAC address is derived from the first IP address, IPv4 first."""
    fdb, neighbors = {}, {}
    for peer in peers:
        if not peer.addresses:
            continue
        mac = _derive_mac(min(peer.addresses, key=_family) if len(peer.addresses) > 1 else peer.addresses[0])
        fdb[mac] = peer.host
        for address in peer.addresses:
            neighbors[address] = mac
    return VxlanForwardingEntries(fdb, neighbors)


def fdb_add_messages(index: int, before: VxlanForwardingEntries, after: VxlanForwardingEntries) -> list[NetlinkMessage]:
    """Return idempotent messages that add new and changed entries to the tunnel with this `index`."""
    fdb = (new_tunnel_fdb_entry(index, mac, host) for mac, host in after.fdb.items() if before.fdb.get(mac) != host)
    neighbors = (
        _new_neighbor(index, ip, mac) for ip, mac in after.neighbors.items() if before.neighbors.get(ip) != mac
    )
    return [*fdb, *neighbors]


def fdb_delete_messages(
    index: int, before: VxlanForwardingEntries, after: VxlanForwardingEntries
) -> list[NetlinkMessage]:
    """Return messages that delete obsolete entries. Some of those may already be missing."""
    return [
        *(m for mac in before.fdb.keys() - after.fdb.keys() for m in _delete_fdb_entry(index, mac)),
        *(delete_neighbor(index, ip) for ip in before.neighbors.keys() - after.neighbors.keys()),
    ]


def read_fdb_entries(sock: NetlinkSocket, index: int) -> VxlanForwardingEntries:
    """Read the tunnel's current entries.

    A MAC address that is in the tunnel's FDB but not the bridge's gets the host "". An address that is only in the bridge's FDB is
    omitted. In both cases, the result differs from the desired entry.
    """
    hosts: dict[str, str] = {}
    bridged = set()
    for flags, attrs in _dump_static_entries(sock, _AF_BRIDGE, index):
        mac = attrs[_LLADDR].hex(":")
        if _DST in attrs:
            hosts[mac] = str(ip_address(attrs[_DST]))
        elif flags & _MASTER or not flags & _SELF:
            bridged.add(mac)
    fdb = {mac: host if mac in bridged else "" for mac, host in hosts.items()}
    neighbors = {}
    for family in (socket.AF_INET, socket.AF_INET6):
        for _, attrs in _dump_static_entries(sock, family, index):
            if _LLADDR in attrs:
                neighbors[str(ip_address(attrs[_DST]))] = attrs[_LLADDR].hex(":")
    return VxlanForwardingEntries(fdb, neighbors)


def _dump_static_entries(sock: NetlinkSocket, family: int, index: int) -> Iterator[tuple[int, dict[int, bytes]]]:
    """Yield (flags, attributes) for the interface's static entries."""
    for payload in sock.dump(NetlinkMessage(_GETNEIGH, _NDMSG.pack(family, 0, 0, 0, 0))):
        _, interface, state, flags, _ = _NDMSG.unpack_from(payload)
        # Skip the NOARP neighbor entries that the kernel creates for multicast addresses.
        if interface == index and state & (_STATIC | _PERMANENT if family == _AF_BRIDGE else _PERMANENT):
            yield flags, parse_netlink_attributes(payload[_NDMSG.size :])


def new_tunnel_fdb_entry(index: int, mac: str, host: str, *, bridged: bool = True) -> NetlinkMessage:
    """Forward `mac` to `host`. If the tunnel is `bridged`, its bridge also forwards `mac` to the tunnel."""
    body = _NDMSG.pack(_AF_BRIDGE, index, _STATIC, _SELF | _MASTER if bridged else _SELF, 0)
    return NetlinkMessage(
        _NEWNEIGH,
        body + netlink_attribute(_LLADDR, _pack_mac(mac)) + netlink_attribute(_DST, _pack_ip(host)),
        CREATE | REPLACE,
    )


def _delete_fdb_entry(index: int, mac: str) -> Iterator[NetlinkMessage]:
    for flag in (_SELF, _MASTER):
        body = _NDMSG.pack(_AF_BRIDGE, index, _STATIC, flag, 0)
        yield NetlinkMessage(_DELNEIGH, body + netlink_attribute(_LLADDR, _pack_mac(mac)))


def _new_neighbor(index: int, ip: str, mac: str) -> NetlinkMessage:
    body = _NDMSG.pack(_family(ip), index, _PERMANENT, 0, 0)
    return NetlinkMessage(
        _NEWNEIGH,
        body + netlink_attribute(_DST, _pack_ip(ip)) + netlink_attribute(_LLADDR, _pack_mac(mac)),
        CREATE | REPLACE,
    )


def new_bridge_fdb_entry(port: int, mac: str) -> NetlinkMessage:
    body = _NDMSG.pack(_AF_BRIDGE, port, _STATIC, _MASTER, 0)
    return NetlinkMessage(_NEWNEIGH, body + netlink_attribute(_LLADDR, _pack_mac(mac)), CREATE | REPLACE)


def delete_neighbor(index: int, ip: str) -> NetlinkMessage:
    body = _NDMSG.pack(_family(ip), index, _PERMANENT, 0, 0)
    return NetlinkMessage(_DELNEIGH, body + netlink_attribute(_DST, _pack_ip(ip)))


@lru_cache(1 << 14)  # most peers are unchanged between calls
def _derive_mac(ip: str) -> str:
    return mac_from_ip(_pack_ip(ip))


def _family(ip: str) -> int:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def _pack_ip(ip: str) -> bytes:
    return socket.inet_pton(_family(ip), ip)


def _pack_mac(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
