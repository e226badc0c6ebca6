"""Checks conntrack for stale UDP flows: flows through a VIP or published port whose backend no longer exists.

Such a flow keeps sending a client's datagrams to the old address, even after that address is assigned to another container.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_interface
from pathlib import Path

from worker.network.checks import CheckedNetworkResource, Facts, NetworkDriftCheck
from worker.network.kernel import conntrack, namespaces
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.records import SandboxRecord
from worker.network.overlay.overlays import OverlayTunnels
from worker.network.sandbox.sandboxes import NetworkSandboxes
from worker.network.services.vips import VipBalancer

MAX_SCANNED_FLOWS = 20_000  # skip larger tables: dumping all flows is too slow


@dataclass(eq=False)
class ConntrackFlowChecks:
    catalog: NetworkCatalog
    overlays: OverlayTunnels
    sandboxes: NetworkSandboxes
    vips: VipBalancer
    threads: NetnsThreadPool

    def checks(self) -> Iterator[NetworkDriftCheck]:
        yield self._namespace_check(None, "this node")
        for container_id, path in self.vips.sandbox_namespaces():
            yield self._namespace_check(path, f"container {self.sandboxes.get_record(container_id).spec.name}")

    def _namespace_check(self, path: Path | None, owner: str) -> NetworkDriftCheck:
        return NetworkDriftCheck(
            name=f"flows of {owner}",
            namespace=path,
            desired=self._expect_no_flows,
            read=partial(self._read_stale_flows, owner),
            repair=partial(self._delete_stale_flows, path),
        )

    def _expect_no_flows(self) -> Facts | None:
        return {} if self.overlays.has_received_peers() else None

    def _read_stale_flows(self, owner: str) -> Facts:
        return {
            CheckedNetworkResource(
                network.name, f"UDP flow to {address} in the conntrack table of {owner}"
            ): "routed to an unassigned address"
            for network, address in self._stale_addresses()
        }

    def _stale_addresses(self) -> list[tuple[LiveNetwork, str]]:
        """Return the cluster network addresses that are DNAT targets of UDP flows but are no longer assigned."""
        networks = [network for network in self.catalog if network.cluster]
        if not networks or conntrack.count_conntrack_flows() > MAX_SCANNED_FLOWS:
            return []
        assigned = self._assigned_addresses()
        return [
            (network, str(address))
            for address in conntrack.udp_dnat_targets()
            for network in networks
            if str(address) not in assigned and any(address in subnet for subnet in network.subnets)
        ]

    def _assigned_addresses(self) -> set[str]:
        records: list[SandboxRecord] = self.sandboxes.all()
        local = (text for record in records for e in record.endpoints for text in (e.ipv4, e.ipv6) if text)
        return {str(ip_interface(text).ip) for text in local} | self.overlays.peer_addresses()

    async def _delete_stale_flows(self, path: Path | None) -> None:
        def delete() -> None:
            conntrack.delete_conntrack_flows({address for _, address in self._stale_addresses()})

        await self.threads.run(delete if path is None else partial(namespaces.run_in_netns, path, delete))
