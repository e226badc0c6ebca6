"""Reports a server that routes between its networks only because Shoal has turned forwarding on.

A server is left as it is if 0.8.0 or earlier installed it, or if forwarding was on at its first start: it may be a gateway.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.protocol.checkup import WARNING, DoctorFinding
from common.settings import DaemonSettings
from worker.network.doctor.foreign_firewalls import read_host_ruleset
from worker.network.firewall.declared_forwarding import list_declared_versions
from worker.network.firewall.host_forwarding import list_closed_versions, read_claimed_versions
from worker.network.firewall.uplinks import has_network_behind_uplinks
from worker.network.kernel.links import IP_FORWARDING_SYSCTLS

_FAMILIES = {4: {"ip", "inet"}, 6: {"ip6", "inet"}}  # of nftables


def find_open_forwarding(settings: DaemonSettings) -> Iterator[DoctorFinding]:
    """Yield the notice, unless another firewall denies forwarding or the administrator has declared it. This blocks."""
    if not has_network_behind_uplinks():
        return

    denying = {chain.family for chain in read_host_ruleset().blocking_chains}
    undeclared = read_claimed_versions(settings) - list_closed_versions(settings) - list_declared_versions()
    for version in sorted(undeclared):
        if denying.isdisjoint(_FAMILIES[version]):
            setting = IP_FORWARDING_SYSCTLS[version].replace("/", ".")
            yield DoctorFinding(
                level=WARNING,
                topic="forwarding",
                text=f"Shoal turned IPv{version} forwarding on, so neighbors on this node's uplink can reach its other networks",
                next=(
                    "run `shoald setup --close-forwarding --yes` on that node, or to keep routing, add "
                    f"{setting}=1 to a file in /etc/sysctl.d"
                ),
            )
