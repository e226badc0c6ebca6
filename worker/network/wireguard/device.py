"""Manages the kernel or userspace WireGuard device. All calls block and must run in a pool thread."""

from __future__ import annotations

import errno
import socket
from contextlib import suppress
from ipaddress import IPv6Address, IPv6Interface
from pathlib import Path

import msgspec

from common.errors import Conflict, Unsupported
from common.net.mtu import MIN_IPV6_MTU
from worker.network.kernel import links, rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.rtnl import Address, NetworkLink
from worker.network.wireguard import genetlink, uapi, userspace
from worker.network.wireguard.config import WireGuardChanges, WireGuardConfig, diff_wireguard_configs
from worker.network.wireguard.keys import TUNNEL_PREFIX

_KERNEL, _TUN = "wireguard", "tun"
_IPV6_SYSCTLS = Path("/proc/sys/net/ipv6")


class WireGuardDeviceSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies the desired device. The first of `addresses` is its source address. `log` is the log file for wireguard-go."""

    name: str
    mtu: int
    config: WireGuardConfig
    addresses: tuple[IPv6Address, ...]
    log: Path


class AppliedWireGuardDevice(msgspec.Struct, frozen=True):
    """Records the spec that was last applied. `pid` is the wireguard-go process, or 0 for a kernel device."""

    index: int
    pid: int
    spec: WireGuardDeviceSpec


class ObservedWireGuardDevice(msgspec.Struct, frozen=True):
    up: bool
    mtu: int
    config: WireGuardConfig
    addresses: tuple[Address, ...]


def sync_wireguard_device(spec: WireGuardDeviceSpec, applied: AppliedWireGuardDevice | None) -> AppliedWireGuardDevice:
    """Create the device or update it to match `spec`.

    `applied` is the last applied state, and its process must still be running. If it is None, the state is read from the device.
    Raises Unsupported, Unavailable or Conflict (port in use).
    """
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, spec.name) or _create_link(sock, spec.name)
        if applied and (applied.index, applied.spec) == (link.index, spec):
            return applied
        fresh = link.kind == _TUN and userspace.ensure_wireguard_go_running(spec.name, spec.log)
        current = applied.spec.config if applied and applied.index == link.index and not fresh else _read_config(link)
        changes = diff_wireguard_configs(current, spec.config)
        if changes.port:
            _check_port(changes.port)
        if changes:
            _apply_changes(link, changes)
        _configure_link(sock, link.index, spec)
        return AppliedWireGuardDevice(link.index, uapi.wireguard_go_pid(spec.name) if link.kind == _TUN else 0, spec)


def remove_wireguard_device(name: str) -> None:
    """Delete the device and stop its process, if any. Idempotent."""
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, name)
    if link is None or link.kind == _TUN:
        userspace.remove_wireguard_go_device(name)
    else:
        links.remove_interface(name)


def poll_wireguard_ifindex(spec: WireGuardDeviceSpec) -> int:
    """Trim the log and return the device's current index, or 0 if it is missing. Call this periodically."""
    userspace.trim_log(spec.log)
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, spec.name)
    return link.index if link else 0


def read_wireguard_device(name: str) -> ObservedWireGuardDevice | None:
    """Read the device's state. Return None if it is missing or no process serves it."""
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, name)
        if link is None or (link.kind == _TUN and not uapi.wireguard_go_pid(name)):
            return None
        addresses = tuple(address for index, address in rtnl.list_addresses(sock) if index == link.index)
        return ObservedWireGuardDevice(link.up, link.mtu, _read_config(link), addresses)


def mtu_for_underlay(underlay: int, version: int) -> int:
    """Return the device MTU for an underlay of this IP version, after subtracting the IP, UDP and WireGuard overhead."""
    return max(underlay - (60 if version == 4 else 80), MIN_IPV6_MTU)


def find_wireguard_error(name: str, port: int) -> str:
    """Return why the device could not be created, with the fix, or "". This creates nothing."""
    with NetlinkSocket() as sock:
        if rtnl.get_link(sock, name):  # it remains after `swarm leave` until the tasks have stopped
            return ""
    try:
        _check_ipv6()
        if not _has_kernel_wireguard():
            userspace.check_available()
        _check_port(port)
    except (Unsupported, Conflict) as error:
        return error.message
    return ""


def _has_kernel_wireguard() -> bool:
    """The request makes the kernel load the module."""
    with NetlinkSocket(genetlink.NETLINK_GENERIC) as sock:
        try:
            genetlink.wireguard_netlink_family_id(sock)
        except FileNotFoundError:
            return False
    return True


def _check_ipv6() -> None:
    if not _IPV6_SYSCTLS.exists():
        raise Unsupported(
            "encrypted networks require IPv6, which is not enabled in this node's kernel: boot it without ipv6.disable=1"
        )


def _create_link(sock: NetlinkSocket, name: str) -> NetworkLink:
    _check_ipv6()
    try:
        sock.send(rtnl.new_link(name, _KERNEL))
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        userspace.create_tun(name)
    link = rtnl.get_link(sock, name)
    assert link
    return link


def _read_config(link: NetworkLink) -> WireGuardConfig:
    if link.kind == _TUN:
        return uapi.read_wireguard_config(link.name)
    with NetlinkSocket(genetlink.NETLINK_GENERIC) as sock:
        return genetlink.parse_wireguard_dump(
            sock.dump(genetlink.wireguard_get_message(genetlink.wireguard_netlink_family_id(sock), link.name))
        )


def _apply_changes(link: NetworkLink, changes: WireGuardChanges) -> None:
    if link.kind == _TUN:
        uapi.apply_wireguard_changes(link.name, changes)
        return
    with NetlinkSocket(genetlink.NETLINK_GENERIC) as sock:
        sock.send_many(
            genetlink.wireguard_set_messages(genetlink.wireguard_netlink_family_id(sock), link.name, changes)
        )


def _check_port(port: int) -> None:
    """Raise Conflict if the UDP port is unavailable, because wireguard-go does not report that."""
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        try:
            probe.bind(("::", port))
        except OSError as error:
            raise Conflict(
                f"cannot bind UDP port {port} for encrypted networks ({error.strerror}): free the port or set a different --wireguard-port"
            ) from None


def _configure_link(sock: NetlinkSocket, index: int, spec: WireGuardDeviceSpec) -> None:
    """Bring the link up, add its new addresses, update the route, and only then remove the old addresses."""
    with suppress(FileNotFoundError):
        links.set_sysctl(f"net/ipv6/conf/{spec.name}/disable_ipv6", "0")
    addresses = [IPv6Interface(address) for address in spec.addresses]
    rtnl.disable_link_local(sock, spec.name)
    sock.send(rtnl.set_mtu(index, spec.mtu), rtnl.set_link_up(index))
    sock.send(*(rtnl.new_address(index, address) for address in addresses))
    sock.send(rtnl.replace_route(TUNNEL_PREFIX, index, spec.addresses[0], metric=index))
    stale = [
        existing
        for link_index, existing in rtnl.list_prefixed_addresses(sock)
        if link_index == index and existing not in addresses
    ]
    sock.send_many([rtnl.delete_address(index, address) for address in stale], ignore=(errno.EADDRNOTAVAIL,))
