"""Describes the address problems that both managers and workers report: overlapping subnets, and networks that are filling up."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_network

from common.model.network import NetworkStatus

NEARLY_FULL_PERCENT = 80


def describe_overlap(host_subnet: str, overlays: Iterable[tuple[str, IPv4Network | IPv6Network]]) -> str:
    """Return a warning if the host's subnet overlaps one of `overlays` (network name and subnet), or ""."""
    routed = ip_network(host_subnet)
    for name, subnet in overlays:
        if subnet.overlaps(routed):
            return (
                f"host subnet {host_subnet} overlaps subnet {subnet} of network {name}, so some "
                "addresses are unreachable from this node; recreate the network with a different subnet"
            )
    return ""


def describe_address_shortage(name: str, status: NetworkStatus, planned: int = 0) -> str:
    """Return a warning if either IP version of the network is nearly full after `planned` more allocations, or ""."""
    for version in (4, 6):
        subnets = [counts for subnet, counts in status.ipam.subnets.items() if ip_network(subnet).version == version]
        used = sum(counts.ips_in_use for counts in subnets)
        total = used + sum(counts.dynamic_ips_available for counts in subnets)
        needed = used + planned
        if not subnets or needed * 100 < total * NEARLY_FULL_PERCENT:
            continue
        if needed > total:
            return f"network {name} needs {needed} addresses but has only {total}, so some tasks will not start"
        verb = "will use" if planned else "uses"
        return f"network {name} {verb} {needed} of its {total} addresses, and a full network blocks new containers and updates"
    return ""


def describe_shortage_remedy(*, is_ingress: bool) -> str:
    if is_ingress:
        return "enlarge it as described in docs/reference/networks.md"
    return "move its containers to a network with a larger subnet"
