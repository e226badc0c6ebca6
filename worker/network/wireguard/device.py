"""The WireGuard device as a whole: the link, in the kernel or in user space, its keys and peers, its addresses and route.

Blocking: for pool threads.
"""

from __future__ import annotations

import errno
import socket
from contextlib import suppress
from ipaddress import IPv6Address, IPv6Interface
from pathlib import Path

import msgspec

from common.errors import Conflict, Unsupported
from common.mtu import MIN_IPV6_MTU
from worker.network.kernel import links, rtnl
from worker.network.kernel.netlink import Socket
from worker.network.kernel.rtnl import Address, Link
from worker.network.wireguard import generic, uapi, userspace
from worker.network.wireguard.config import Changes, Config, changes
from worker.network.wireguard.keys import PREFIX

_KERNEL, _TUN = "wireguard", "tun"


class Wanted(msgspec.Struct, frozen=True, kw_only=True):
    """The device as it is to be. It sends from the first of its `addresses`. `log`: where a program in user space writes."""

    name: str
    mtu: int
    config: Config
    addresses: tuple[IPv6Address, ...]
    log: Path


class Shown(msgspec.Struct, frozen=True):
    """The device as it is. `pid`: of the process that serves it, 0 in the kernel."""

    index: int
    pid: int
    wanted: Wanted


class Found(msgspec.Struct, frozen=True):
    up: bool
    mtu: int
    config: Config
    addresses: tuple[Address, ...]


def bring(wanted: Wanted, shown: Shown | None) -> Shown:
    """Make the device or bring it from what is shown (None: what is there) to what is wanted; the process of `shown` lives.

    Raises Unsupported, Unavailable, Conflict (its port is in use).
    """
    with Socket() as sock:
        link = rtnl.link(sock, wanted.name) or _make(sock, wanted.name)
        if shown and (shown.index, shown.wanted) == (link.index, wanted):
            return shown
        fresh = link.kind == _TUN and userspace.serve(wanted.name, wanted.log)
        known = shown.wanted.config if shown and shown.index == link.index and not fresh else _read(link)
        needed = changes(known, wanted.config)
        if needed.port:
            _check_port(needed.port)
        if needed:
            _apply(link, needed)
        _dress(sock, link.index, wanted)
        return Shown(link.index, uapi.owner(wanted.name) if link.kind == _TUN else 0, wanted)


def remove(name: str) -> None:
    """Idempotent."""
    with Socket() as sock:
        link = rtnl.link(sock, name)
    if link is None or link.kind == _TUN:
        userspace.remove(name)
    else:
        links.remove_link(name)


def look(wanted: Wanted) -> int:
    """The index that the device has now, 0 where it is not there. To be called now and then."""
    userspace.trim(wanted.log)
    with Socket() as sock:
        link = rtnl.link(sock, wanted.name)
    return link.index if link else 0


def read(name: str) -> Found | None:
    """The device as it is; None where it is not there or nobody serves it."""
    with Socket() as sock:
        link = rtnl.link(sock, name)
        if link is None or (link.kind == _TUN and not uapi.owner(name)):
            return None
        addresses = tuple(address for number, address in rtnl.addresses(sock) if number == link.index)
        return Found(link.up, link.mtu, _read(link), addresses)


def mtu_above(underlay: int, version: int) -> int:
    """Of a device whose packets go over hosts of this IP version: IP, UDP and WireGuard's own header and tag are taken off."""
    return max(underlay - (60 if version == 4 else 80), MIN_IPV6_MTU)


def _make(sock: Socket, name: str) -> Link:
    if not Path("/proc/sys/net/ipv6").exists():
        raise Unsupported(
            "this node cannot be on encrypted networks: its kernel has no IPv6, which goes inside the tunnel"
        )
    try:
        sock.send(rtnl.new_link(name, _KERNEL))
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        userspace.make(name)
    found = rtnl.link(sock, name)
    assert found
    return found


def _read(link: Link) -> Config:
    if link.kind == _TUN:
        return uapi.read(link.name)
    with Socket(generic.NETLINK_GENERIC) as sock:
        return generic.parse(sock.dump(generic.get(generic.family(sock), link.name)))


def _apply(link: Link, needed: Changes) -> None:
    if link.kind == _TUN:
        uapi.apply(link.name, needed)
        return
    with Socket(generic.NETLINK_GENERIC) as sock:
        sock.send_many(generic.set(generic.family(sock), link.name, needed))


def _check_port(port: int) -> None:
    """WireGuard in user space tells nobody that its port is in use."""
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        try:
            probe.bind(("::", port))
        except OSError as error:
            raise Conflict(
                f"UDP port {port}, which this node needs for encrypted networks, cannot be used ({error.strerror}): "
                "free it, or choose another one by --wireguard-port"
            ) from None


def _dress(sock: Socket, index: int, wanted: Wanted) -> None:
    """Later addresses are there before the route prefers them, former ones go after."""
    with suppress(FileNotFoundError):
        links.sysctl(f"net/ipv6/conf/{wanted.name}/disable_ipv6", "0")
    addresses = [IPv6Interface(address) for address in wanted.addresses]
    rtnl.disable_link_local(sock, wanted.name)
    sock.send(rtnl.set_mtu(index, wanted.mtu), rtnl.set_up(index))
    sock.send(*(rtnl.new_address(index, address) for address in addresses))
    sock.send(rtnl.route(PREFIX, index, wanted.addresses[0], metric=index))
    former = [found for number, found in rtnl.interfaces(sock) if number == index and found not in addresses]
    sock.send_many([rtnl.delete_address(index, address) for address in former], ignore=(errno.EADDRNOTAVAIL,))
