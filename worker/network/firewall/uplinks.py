"""Finds the interfaces through which the host reaches other networks, and renders the rules that keep it from routing for them.

An interface is an uplink if it has one of these routes, in any table:

1. A default route, or one of the short prefixes with which a VPN overrides it, such as 0.0.0.0/1.
2. A route to a single address through a gateway. A VPN that replaces the default route keeps such a route to its server. On a bridge,
   that route usually leads to a virtual machine instead, so it counts only if the bridge already was an uplink.

If the host has no such route, as in an isolated network or early in a boot, every Ethernet interface with a route counts instead.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from common.host.firewall.config import BRIDGE_GROUP
from common.net.local_addresses import MIN_SUBNET_PREFIX_LENGTH
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket

UPLINK_CHAIN = "from_uplink"
_INNER_KINDS = ("bridge", "tun", "wireguard")  # these usually lead to virtual machines or to a VPN


class Uplink(NamedTuple):
    name: str
    bridge_mac: str = ""  # empty unless it is a bridge


class UplinkFilter(NamedTuple):
    """Drops the new connections of these IP versions that arrive on an uplink and that DNAT has not redirected."""

    versions: frozenset[int] = frozenset()
    uplinks: frozenset[Uplink] = frozenset()


def read_uplinks(previous: Collection[Uplink] = ()) -> frozenset[Uplink]:
    """Return the current uplinks. This blocks. It does not list all interfaces, because each container has some."""
    with NetlinkSocket() as sock:
        hops = [*rtnl.list_next_hops(sock)]
        with_default_route = {hop.index for hop in hops if hop.prefix_length < MIN_SUBNET_PREFIX_LENGTH}
        with_host_route = {hop.index for hop in hops if hop.is_host_route and hop.has_gateway}
        former = {uplink.name for uplink in previous}

        links = _read_foreign_links(sock, with_default_route)
        links += [link for link in _read_foreign_links(sock, with_host_route) if _may_carry_vpn(link, former)]
        if not links:
            links = [link for link in _read_foreign_links(sock, {hop.index for hop in hops}) if _is_ethernet(link)]
    return frozenset(Uplink(link.name, link.mac if link.kind == "bridge" else "") for link in links)


def _read_foreign_links(sock: NetlinkSocket, indexes: Iterable[int]) -> list[rtnl.NetworkLink]:
    """Return the interfaces that still exist, without Shoal's bridges."""
    links = []
    for index in indexes:
        with suppress(OSError):
            links.append(rtnl.get_link(sock, socket.if_indextoname(index)))
    return [link for link in links if link and link.group != BRIDGE_GROUP]


def _may_carry_vpn(link: rtnl.NetworkLink, former_uplinks: Collection[str]) -> bool:
    return link.kind != "bridge" or link.name in former_uplinks


def _is_ethernet(link: rtnl.NetworkLink) -> bool:
    return link.name != "lo" and not link.master and link.kind not in _INNER_KINDS


def has_network_behind_uplinks() -> bool:
    """Return whether an interface other than the uplinks and Shoal's bridges leads to a network. This blocks."""
    uplinks = {uplink.name for uplink in read_uplinks()}
    with NetlinkSocket() as sock:
        addressed = {index for index, _ in rtnl.list_addresses(sock)}
        others = [link for link in rtnl.list_links(sock) if link.index in addressed and link.name not in uplinks]
    foreign = [link for link in others if link.group != BRIDGE_GROUP and not link.name.startswith(("lo", "wg-shoal"))]
    return bool(uplinks and foreign)


def uplink_filter_commands(table: str, desired: UplinkFilter) -> str:
    """Return the commands that fill the empty chain. Interfaces are matched by name, which survives unplugging."""
    if not (desired.versions and desired.uplinks):
        return ""

    rules = ["ct state established,related return", "ct status dnat return"]
    for name, bridge_mac in sorted(desired.uplinks):
        if '"' in name:  # nft has no syntax for it, and would reject the whole table
            continue
        # With br_netfilter, the frames of bridged virtual machines pass this chain too. Routed ones are addressed to the host.
        if bridge_mac:
            rules.append(f'iifname "{name}" oifname "{name}" ether daddr != {bridge_mac} return')
        rules += [f'iifname "{name}" meta nfproto ipv{version} drop' for version in sorted(desired.versions)]
    return "".join(f"add rule inet {table} {UPLINK_CHAIN} {rule}\n" for rule in rules)
