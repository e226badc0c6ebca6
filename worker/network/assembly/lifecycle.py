"""Adds and removes a network's record, bridge and firewall rules in a crash-safe order.

The record is written first and deleted last. After a crash, the next daemon restores every network that has a record.
"""

from __future__ import annotations

from common.errors import Forbidden
from worker.network.firewall.firewall import Firewall
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkRecordStore
from worker.network.overlay.bridges import BridgeManager


class NetworkLifecycle:
    def __init__(
        self, records: NetworkRecordStore, catalog: NetworkCatalog, bridges: BridgeManager, firewall: Firewall
    ) -> None:
        self._records = records
        self._catalog = catalog
        self._bridges = bridges
        self._firewall = firewall

    async def add(self, network: LiveNetwork) -> None:
        """Add the network, or roll back on failure. A cluster network gets no bridge until its first sandbox is attached."""
        self._catalog.add(network)
        try:
            self._records.save_network(network.model, cluster=network.cluster)
            if not network.cluster:
                await self._bridges.set_up(network, fresh=True)
            if network.mode == "bridge":
                self._firewall.add_network(network.firewall_rules)
        except BaseException:
            # If setup failed, any interface with the bridge's name is not ours and must not be deleted.
            if network.index:
                await self._bridges.tear_down(network)
            self._unregister(network)
            raise

    async def remove(self, network: LiveNetwork) -> None:
        """Remove the network. Its subnets stay reserved until removal completes. Raises Forbidden if a sandbox is attached."""
        _check_no_endpoints(network)
        network.removing = True
        try:
            await self._bridges.tear_down(network)
        except BaseException:
            network.removing = False
            raise
        if network.mode == "bridge":
            self._firewall.remove_network(network.firewall_rules)
        self._unregister(network)

    def _unregister(self, network: LiveNetwork) -> None:
        self._records.remove_network(network.id, cluster=network.cluster)
        self._catalog.remove(network)


def _check_no_endpoints(network: LiveNetwork) -> None:
    if network.endpoints:
        labels = (f'name:"{e.name}" id:"{e.endpoint_id[:12]}"' for e in network.inspect().containers.values())
        raise Forbidden(
            f"error while removing network: network {network.name} has active endpoints ({', '.join(labels)})",
            ("network", network.id),
        )
