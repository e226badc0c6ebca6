"""Turns br_netfilter off for Shoal's bridges only.

Frames between containers must bypass the IP firewall, but Kubernetes' services, Docker's `icc=false` and the firewalls of virtual
machines need the opposite. The kernel filters a bridge's frames if either the host's sysctl or the bridge's own option is on. Shoal
therefore turns on the option of every other bridge before it turns off the sysctl.
"""

from __future__ import annotations

import errno
from collections.abc import Collection
from contextlib import suppress

from common.host.firewall.config import BRIDGE_GROUP
from worker.network.kernel import rtnl
from worker.network.kernel.links import read_sysctl, set_sysctl
from worker.network.kernel.netlink import NetlinkSocket

_BRIDGE_OPTIONS = {"iptables": 36, "ip6tables": 37, "arptables": 38}  # IFLA_BR_NF_CALL_*, by firewall


def list_global_filters() -> frozenset[str]:
    """Return the firewalls that filter the frames of all bridges. This takes no kernel lock, so it needs no thread."""
    firewalls = set()
    for firewall in _BRIDGE_OPTIONS:
        with suppress(FileNotFoundError):  # br_netfilter is not loaded
            if read_sysctl(_sysctl_name(firewall)) != "0":
                firewalls.add(firewall)
    return frozenset(firewalls)


def move_filters_to_foreign_bridges(firewalls: Collection[str], done: Collection[int]) -> frozenset[int]:
    """Apply the firewalls to foreign bridges only, and return their indexes. Those that are `done` are skipped. This blocks."""
    options = [_BRIDGE_OPTIONS[firewall] for firewall in firewalls]
    with NetlinkSocket() as sock:
        foreign = frozenset(link.index for link in rtnl.list_bridges(sock) if link.group != BRIDGE_GROUP)
        messages = [rtnl.enable_bridge_options(index, options) for index in foreign.difference(done)]
        sock.send_many(messages, ignore=(errno.ENODEV,))

    for firewall in list_global_filters().intersection(firewalls):
        set_sysctl(_sysctl_name(firewall), "0")
    return foreign


def _sysctl_name(firewall: str) -> str:
    return f"net/bridge/bridge-nf-call-{firewall}"
