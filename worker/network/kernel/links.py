"""Manages host interfaces, bridges and their sysctls. All calls block and must run in a pool thread."""

from __future__ import annotations

import errno
import os
import socket
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import msgspec

from common.errors import Conflict, InvalidArgument
from common.host.firewall.config import BRIDGE_GROUP
from common.net.local_addresses import is_container_interface
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.rtnl import Interface

_INTERNET_MTU = 1500
_IPV4_FORWARDING = "net/ipv4/ip_forward"
_IPV6_FORWARDING = "net/ipv6/conf/all/forwarding"
IP_FORWARDING_SYSCTLS = {4: _IPV4_FORWARDING, 6: _IPV6_FORWARDING}
_RA_DEFAULT_ROUTE_FLAGS = 0x10000 | 0x40000  # RTF_DEFAULT, RTF_ADDRCONF


def host_netns_path() -> Path:
    """Return the path of the daemon's network namespace. The path avoids /proc/self so that other processes can open it."""
    return Path(f"/proc/{os.getpid()}/ns/net")


def list_forwarded_versions() -> set[int]:
    """Return the IP versions whose forwarding is on. This takes no kernel lock, so it needs no thread."""
    versions = set()
    for version, name in IP_FORWARDING_SYSCTLS.items():
        with suppress(FileNotFoundError):  # the kernel has no IPv6
            if read_sysctl(name) != "0":
                versions.add(version)
    return versions


def enable_ip_forwarding(*, ipv6: bool) -> list[str]:
    """Set the forwarding sysctls, and return the names of those that had another value. Call `HostForwarding.claim` first."""
    changed = []
    if read_sysctl(_IPV4_FORWARDING) == "0":
        set_sysctl(_IPV4_FORWARDING, "1")
        changed.append(_IPV4_FORWARDING)

    if ipv6:
        _keep_advertised_routes()
        if read_sysctl(_IPV6_FORWARDING) == "0":
            _keep_accepting_advertisements()
            set_sysctl(_IPV6_FORWARDING, "1")
            changed.append(_IPV6_FORWARDING)
    return changed


def _keep_accepting_advertisements() -> None:
    """Set accept_ra=2 on the host's interfaces that accept router advertisements. At boot, the first one may be yet to come."""
    for _, interface in socket.if_nameindex():
        if is_container_interface(interface) or interface.startswith(("veth", "vx-")):
            continue
        prefix = f"net/ipv6/conf/{interface}"
        with suppress(FileNotFoundError):  # the interface has no IPv6
            if read_sysctl(f"{prefix}/accept_ra") == "1" and read_sysctl(f"{prefix}/forwarding") == "0":
                set_sysctl(f"{prefix}/accept_ra", "2")


def _keep_advertised_routes() -> None:
    """Set accept_ra=2 on interfaces whose default route the kernel learned from a router advertisement.

    Otherwise, enabling forwarding makes the kernel ignore router advertisements and drop that route.
    """
    for line in Path("/proc/net/ipv6_route").read_text().splitlines():
        *_, flags, interface = line.split()
        if int(flags, 16) & _RA_DEFAULT_ROUTE_FLAGS == _RA_DEFAULT_ROUTE_FLAGS:
            setting = f"net/ipv6/conf/{interface}/accept_ra"
            if (Path("/proc/sys") / setting).read_text().strip() == "1":
                set_sysctl(setting, "2")


class BridgeSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies a bridge. `alias` identifies its owner.

    `fresh` requires that no interface with the name exists. `exact` also enforces the MAC address on an existing bridge and
    removes any other addresses.
    """

    name: str
    mac: str
    mtu: int
    addresses: tuple[Interface, ...]
    alias: str = ""
    fresh: bool = False
    exact: bool = False

    @property
    def has_ipv6(self) -> bool:
        return any(address.version == 6 for address in self.addresses)


def ensure_bridge(spec: BridgeSpec) -> int:
    """Create or repair the bridge and its addresses, and return its index. Raises Conflict."""
    enable_ip_forwarding(ipv6=spec.has_ipv6)
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, spec.name)
        if link and (spec.fresh or link.kind != "bridge"):
            raise Conflict(
                f"interface {spec.name!r} already exists: remove it or choose a different bridge name",
                ("interface", spec.name),
            )
        if not link:
            sock.send(rtnl.new_bridge(spec.name, spec.mac, spec.mtu, BRIDGE_GROUP))
            link = rtnl.get_link(sock, spec.name)
        assert link
        _set_bridge_sysctls(spec.name, ipv6=spec.has_ipv6)
        addresses = (rtnl.new_address(link.index, address) for address in spec.addresses)
        # Keep the link-local address: the kernel needs it for neighbor discovery when forwarding packets.
        sock.send(rtnl.set_link_group(link.index, BRIDGE_GROUP), rtnl.set_link_up(link.index), *addresses)
        if link.alias != spec.alias:
            sock.send(rtnl.set_link_alias(link.index, spec.alias))
        if spec.exact:
            _enforce_addresses(sock, link, spec)
        return link.index


def _enforce_addresses(sock: NetlinkSocket, link: rtnl.NetworkLink, spec: BridgeSpec) -> None:
    """Remove extra addresses and set the MAC address. A gratuitous ARP notifies containers of a changed MAC address."""
    extra = [a for index, a in rtnl.list_prefixed_addresses(sock) if index == link.index and a not in spec.addresses]
    sock.send_many([rtnl.delete_address(link.index, address) for address in extra])
    if link.mac != spec.mac:
        set_sysctl(f"net/ipv4/conf/{spec.name}/arp_notify", "1")
        sock.send(rtnl.set_mac(link.index, spec.mac))


def _set_bridge_sysctls(interface: str, *, ipv6: bool) -> None:
    set_sysctl(f"net/ipv4/conf/{interface}/route_localnet", "1")
    # Use loose mode, because a container may reply through a different network than the request arrived on.
    set_sysctl(f"net/ipv4/conf/{interface}/rp_filter", "2")
    with suppress(FileNotFoundError):
        set_sysctl(f"net/ipv6/conf/{interface}/disable_ipv6", "0" if ipv6 else "1")
        set_sysctl(f"net/ipv6/conf/{interface}/accept_ra", "0")


def interface_index_and_mtu(name: str) -> tuple[int, int]:
    """Return the index and MTU of a host interface. Raises InvalidArgument if it does not exist."""
    with NetlinkSocket() as sock:
        link = rtnl.get_link(sock, name)
    if link is None:
        raise InvalidArgument(
            f"interface {name!r} does not exist on this host: create it or specify a different parent",
            ("interface", name),
        )
    return link.index, link.mtu


def remove_interface(name: str) -> None:
    """Delete the interface if it exists."""
    with NetlinkSocket() as sock:
        try:
            sock.send(rtnl.delete_link(name))
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def set_interface_mtu(name: str, mtu: int) -> None:
    """Set the MTU of the interface if it exists."""
    with NetlinkSocket() as sock:
        if link := rtnl.get_link(sock, name):
            sock.send(rtnl.set_mtu(link.index, mtu))


def has_address(address: str) -> bool:
    with NetlinkSocket() as sock:
        return rtnl.is_address_assigned(sock, ip_address(address))


def uplink_mtus() -> dict[int, int]:
    """Return the smallest MTU of the default routes, for each IP version that has one."""
    mtus: dict[int, int] = {}
    with NetlinkSocket() as sock:
        for version, mtu in rtnl.default_route_mtus(sock):
            mtus[version] = min(mtu, mtus.get(version, mtu))
    return mtus


def underlay_mtu(local: str, *, encrypted: bool) -> int:
    """Return the MTU of the interface that has this address.

    Behind a 1:1 NAT no interface has it. Traffic then crosses the internet, by the default route. `encrypted` networks ignore
    that route's MTU, as in earlier releases: containers that survive an upgrade would lose large packets if the tunnel shrank.
    """
    address = ip_address(local)
    with NetlinkSocket() as sock:
        if owners := [index for index, ip in rtnl.list_addresses(sock) if ip == address]:
            return rtnl.link_mtu(sock, owners[0])
        uplinks = [index for index, gateway in rtnl.default_routes(sock) if gateway.version == address.version]
        if encrypted or not uplinks:
            return _INTERNET_MTU
        return min(_INTERNET_MTU, rtnl.link_mtu(sock, uplinks[0]))


def read_sysctl(name: str) -> str:
    with open(f"/proc/sys/{name}", "rb", buffering=0) as file:
        return file.read().decode().strip()


def set_sysctl(name: str, value: str) -> None:
    """Set a sysctl only if its value differs, because /proc/sys may be read-only on a host that is already configured."""
    if read_sysctl(name) != value:
        (Path("/proc/sys") / name).write_text(value)
