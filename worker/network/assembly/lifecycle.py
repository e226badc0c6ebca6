"""Taking networks in and letting them go: record, bridge and firewall in the order that a kill at any point allows.

The record is the first thing there and the last one gone: a new daemon makes whole again whatever has one.
"""

from __future__ import annotations

from common.errors import Forbidden
from worker.network.firewall.firewall import Firewall
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkRecords
from worker.network.overlay.bridges import Bridges


class NetworkLifecycle:
    def __init__(self, records: NetworkRecords, catalog: NetworkCatalog, bridges: Bridges, firewall: Firewall) -> None:
        self._records = records
        self._catalog = catalog
        self._bridges = bridges
        self._firewall = firewall

    async def add(self, network: LiveNetwork) -> None:
        """All or nothing. A local network gets its bridge now, the cluster's with its first sandbox."""
        self._catalog.add(network)
        try:
            self._records.save_network(network.model, cluster=network.cluster)
            if not network.cluster:
                await self._bridges.set_up(network, fresh=True)
            if network.mode == "bridge":
                self._firewall.add_network(network.rules)
        except BaseException:
            # A bridge that could not be realised is somebody else's interface: it stays.
            if network.index:
                await self._bridges.tear_down(network)
            self._unregister(network)
            raise

    async def remove(self, network: LiveNetwork) -> None:
        """Raises Forbidden while a sandbox is on it. Its subnets stay in use until everything is gone."""
        _check_no_endpoints(network)
        network.removing = True
        try:
            await self._bridges.tear_down(network)
        except BaseException:
            network.removing = False
            raise
        if network.mode == "bridge":
            self._firewall.remove_network(network.rules)
        self._unregister(network)

    def _unregister(self, network: LiveNetwork) -> None:
        self._records.remove_network(network.id, cluster=network.cluster)
        self._catalog.remove(network)


def _check_no_endpoints(network: LiveNetwork) -> None:
    if network.endpoints:
        shown = (f'name:"{e.name}" id:"{e.endpoint_id[:12]}"' for e in network.inspect().containers.values())
        raise Forbidden(
            f"error while removing network: network {network.name} has active endpoints ({', '.join(shown)})",
            ("network", network.id),
        )
