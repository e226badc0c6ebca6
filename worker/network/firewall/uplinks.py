"""Finds the interfaces through which the host reaches other networks, and renders the rules that keep it from routing for them.

An interface is an uplink if it has one of these routes, in any table:

1. A default route, or one of the short prefixes with which a VPN overrides it, such as 0.0.0.0/1.
2. A route to a single address through a gateway. A VPN that replaces the default route keeps such a route to its server. On a bridge,
   that route usually leads to a virtual machine instead, so it counts only if the bridge already was an uplink.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.host.firewall.config import BRIDGE_GROUP
from common.net.local_addresses import MIN_SUBNET_PREFIX_LENGTH
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket

UPLINK_CHAIN = "from_uplink"


class Uplink(NamedTuple):
    name: str
    bridge_mac: str = ""  # empty unless it is a bridge


class UplinkFilter(NamedTuple):
    """Drops the new connections of these IP versions that arrive on an uplink and that DNAT has not redirected."""

    versions: frozenset[int] = frozenset()
    uplinks: frozenset[Uplink] = frozenset()


def read_uplinks(previous: Collection[Uplink] = ()) -> frozenset[Uplink]:
    """Return the current uplinks. This blocks."""
    with NetlinkSocket() as sock:
        return select_uplinks([*rtnl.list_next_hops(sock)], [*rtnl.list_links(sock)], previous)


def select_uplinks(
    hops: Collection[rtnl.NextHop], links: Iterable[rtnl.NetworkLink], previous: Collection[Uplink]
) -> frozenset[Uplink]:
    with_default_route = {hop.index for hop in hops if hop.prefix_length < MIN_SUBNET_PREFIX_LENGTH}
    with_host_route = {hop.index for hop in hops if hop.is_host_route and hop.has_gateway}
    former = {uplink.name for uplink in previous}

    uplinks = set()
    for link in links:
        is_bridge = link.kind == "bridge"
        carries_vpn = link.index in with_host_route and (not is_bridge or link.name in former)
        if link.group != BRIDGE_GROUP and (link.index in with_default_route or carries_vpn):
            uplinks.add(Uplink(link.name, link.mac if is_bridge else ""))
    return frozenset(uplinks)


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
