"""Checks the nftables tables: the host firewall, service ports, anti-spoofing, and each sandbox's VIPs and return path."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from worker.network.checks import CheckedNetworkResource, Facts, NetworkDriftCheck, NftTable
from worker.network.firewall.antispoofing import AntiSpoofing
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.port_mapping import PortPublisher
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import BridgeFirewallRules
from worker.network.sandbox.sandboxes import NetworkSandboxes
from worker.network.services import return_path
from worker.network.services.ingress import IngressPorts
from worker.network.services.vips import VipBalancer


def _return_path_facts(resource: CheckedNetworkResource, *, installed: bool) -> Facts:
    return {resource: "installed" if installed else "missing"}


@dataclass(eq=False)
class NftRuleChecks:
    """Provides the nftables checks. `table` is the name of the host's table."""

    table: str
    catalog: NetworkCatalog
    firewall: Firewall
    anti_spoofing: AntiSpoofing
    publisher: PortPublisher
    ingress: IngressPorts
    vips: VipBalancer
    sandboxes: NetworkSandboxes

    def checks(self) -> Iterator[NetworkDriftCheck]:
        yield NetworkDriftCheck(name=f"table {self.table}", desired=self._desired_host_table, repair=self.rebuild)
        yield NetworkDriftCheck(
            name="table of service ports", desired=self.ingress.desired_table, repair=self.ingress.repair
        )
        yield NetworkDriftCheck(
            name="table of anti-spoofing rules",
            desired=self.anti_spoofing.desired_table,
            repair=self.anti_spoofing.repair,
        )
        yield from self._return_path_checks()
        for container_id, path in self.vips.sandbox_namespaces():
            record = self.sandboxes.get_record(container_id)
            yield NetworkDriftCheck(
                name=f"service VIPs of container {record.spec.name}",
                networks=frozenset(endpoint.network_id for endpoint in record.endpoints),
                namespace=path,
                desired=partial(self.vips.desired_table, container_id, f"container {record.spec.name}"),
                repair=partial(self.vips.repair, container_id),
            )

    def _return_path_checks(self) -> Iterator[NetworkDriftCheck]:
        if not return_path.is_return_path_supported():
            return
        for record, path, interface in self.sandboxes.ingress_sandboxes():
            resource = CheckedNetworkResource("", f"the ingress return path of container {record.spec.name}")
            yield NetworkDriftCheck(
                name=resource.subject,
                networks=frozenset(endpoint.network_id for endpoint in record.endpoints),
                namespace=path,
                desired=partial(_return_path_facts, resource, installed=True),
                read=lambda resource=resource, interface=interface: _return_path_facts(  # type: ignore[misc]
                    resource, installed=return_path.has_return_path_rules(interface)
                ),
                repair=partial(self.sandboxes.prepare_for_ingress, record),
            )

    async def rebuild(self) -> None:
        self.firewall.rebuild(self._bridge_rules(), self.publisher.active_forwards())
        await self.publisher.flush_misrouted_flows()

    def _desired_host_table(self) -> NftTable:
        script = self.firewall.render_nft_script(self._bridge_rules(), self.publisher.active_forwards(), self.table)
        return NftTable(self.table, script)

    def _bridge_rules(self) -> list[BridgeFirewallRules]:
        return [network.firewall_rules for network in self.catalog if network.mode == "bridge"]
