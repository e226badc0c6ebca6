"""Interfaces of the host: bridges with their addresses, removal, settings in /proc/sys. Blocking: for pool threads."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import msgspec

from common.errors import Conflict, InvalidArgument
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.rtnl import Interface

_RA_DEFAULT_ROUTE_FLAGS = 0x10000 | 0x40000  # RTF_DEFAULT, RTF_ADDRCONF


# What the daemon's namespace needs before it can forward for containers. Bridged packets are none of the firewall's business; those
# files are missing where br_netfilter is.
FORWARDING_SYSCTLS = {"net/ipv4/ip_forward": "1"} | {
    f"net/bridge/bridge-nf-call-{kind}": "0" for kind in ("iptables", "ip6tables", "arptables")
}


def host_namespace() -> Path:
    """The daemon's own namespace. By its number, because whoever reads this path is another process."""
    return Path(f"/proc/{os.getpid()}/ns/net")


def enable_forwarding(*, ipv6: bool) -> None:
    """Idempotent."""
    for name, value in FORWARDING_SYSCTLS.items():
        with suppress(FileNotFoundError):
            set_sysctl(name, value)
    if ipv6:
        _keep_advertised_routes()
        set_sysctl("net/ipv6/conf/all/forwarding", "1")


def _keep_advertised_routes() -> None:
    """A kernel that forwards heeds no router advertisements, and forgets the default route that it has from one, unless the interface is
    told to: where the kernel itself looks after that route, it goes on."""
    for line in Path("/proc/net/ipv6_route").read_text().splitlines():
        *_, flags, interface = line.split()
        if int(flags, 16) & _RA_DEFAULT_ROUTE_FLAGS == _RA_DEFAULT_ROUTE_FLAGS:
            setting = f"net/ipv6/conf/{interface}/accept_ra"
            if (Path("/proc/sys") / setting).read_text().strip() == "1":
                set_sysctl(setting, "2")


class BridgeSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A bridge as it should be. `alias` says whose it is. `fresh`: no interface of that name may exist. `exact`: it has no
    other addresses, and this MAC address, also where it exists already."""

    name: str
    mac: str
    mtu: int
    addresses: tuple[Interface, ...]
    alias: str = ""
    fresh: bool = False
    exact: bool = False


def ensure_bridge(wanted: BridgeSpec) -> int:
    """Make the bridge with its addresses, or repair the one that is there; return its index. Raises Conflict."""
    ipv6 = any(address.version == 6 for address in wanted.addresses)
    enable_forwarding(ipv6=ipv6)
    with NetlinkSocket() as sock:
        found = rtnl.get_link(sock, wanted.name)
        if found and (wanted.fresh or found.kind != "bridge"):
            raise Conflict(
                f"interface {wanted.name!r} exists already: choose another bridge name, or remove it",
                ("interface", wanted.name),
            )
        if not found:
            sock.send(rtnl.new_bridge(wanted.name, wanted.mac, wanted.mtu))
            found = rtnl.get_link(sock, wanted.name)
        assert found
        _set_bridge_sysctls(wanted.name, ipv6=ipv6)
        addresses = (rtnl.new_address(found.index, address) for address in wanted.addresses)
        # Without a link-local address the kernel cannot ask for the neighbours of packets that it forwards.
        sock.send(rtnl.set_up(found.index), *addresses)
        if found.alias != wanted.alias:
            sock.send(rtnl.set_alias(found.index, wanted.alias))
        if wanted.exact:
            _enforce_addresses(sock, found, wanted)
        return found.index


def _enforce_addresses(sock: NetlinkSocket, found: rtnl.Link, wanted: BridgeSpec) -> None:
    """Containers that know the bridge by another MAC address hear of it."""
    others = [
        a for index, a in rtnl.list_prefixed_addresses(sock) if index == found.index and a not in wanted.addresses
    ]
    sock.send_many([rtnl.delete_address(found.index, address) for address in others])
    if found.mac != wanted.mac:
        set_sysctl(f"net/ipv4/conf/{wanted.name}/arp_notify", "1")
        sock.send(rtnl.set_mac(found.index, wanted.mac))


def _set_bridge_sysctls(interface: str, *, ipv6: bool) -> None:
    set_sysctl(f"net/ipv4/conf/{interface}/route_localnet", "1")
    # Loose: an answer may leave a container by another of its networks than the question came in by.
    set_sysctl(f"net/ipv4/conf/{interface}/rp_filter", "2")
    with suppress(FileNotFoundError):
        set_sysctl(f"net/ipv6/conf/{interface}/disable_ipv6", "0" if ipv6 else "1")
        set_sysctl(f"net/ipv6/conf/{interface}/accept_ra", "0")


def get_index_and_mtu(name: str) -> tuple[int, int]:
    """(index, MTU) of an interface of the host. Raises InvalidArgument where there is none."""
    with NetlinkSocket() as sock:
        found = rtnl.get_link(sock, name)
    if found is None:
        raise InvalidArgument(
            f"there is no interface {name!r} on this host: create it first, or name another parent", ("interface", name)
        )
    return found.index, found.mtu


def remove_link(name: str) -> None:
    """Idempotent."""
    with NetlinkSocket() as sock:
        try:
            sock.send(rtnl.delete_link(name))
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def underlay_mtu(local: str) -> int:
    """The MTU of the interface with this address, 0 where there is none."""
    address = ip_address(local)
    with NetlinkSocket() as sock:
        indices = [index for index, own in rtnl.list_addresses(sock) if own == address]
        name = rtnl.link_names(sock)[indices[0]] if indices else ""
        found = rtnl.get_link(sock, name) if name else None
    return found.mtu if found else 0


def set_sysctl(name: str, value: str) -> None:
    """Writes only what differs: /proc/sys may be read-only where everything is right already."""
    path = Path("/proc/sys") / name
    if path.read_text().strip() != value:
        path.write_text(value)
