"""Turns the encryption of an overlay network on or off while its containers keep running.

The tunnel is replaced, and every interface gets the new MTU. The network's record is saved last, so the next daemon repeats a
switch that a crash interrupted. The same steps adapt the MTU when the node moves to another interface or IP version.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from common.model import Network
from common.model.network import ENCRYPTED
from worker.network.base import LocalNodeInfo
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.records import NetworkRecordStore
from worker.network.overlay.bridges import BridgeManager
from worker.network.sandbox.sandboxes import NetworkSandboxes


@dataclass(eq=False)
class EncryptionSwitch:
    catalog: NetworkCatalog
    records: NetworkRecordStore
    bridges: BridgeManager
    sandboxes: NetworkSandboxes
    local_node: Callable[[], LocalNodeInfo]
    _unfinished: set[str] = field(default_factory=set)  # network IDs

    async def sync(self, assigned: Network) -> None:
        """Switch the network if its encryption differs from the assigned one. Call this again after a failure."""
        network = self.catalog.get(assigned.id)
        data_path = self.local_node().data_path
        if network is None or not data_path:  # the MTU depends on that address
            return

        if network.cluster and network.data_path not in ("", data_path):
            self._unfinished.add(network.id)
        network.data_path = data_path
        if network.encrypted == assigned.encrypted and network.id not in self._unfinished:
            return

        self._unfinished.add(network.id)
        spec = network.model.spec.with_encryption(assigned.spec.options.get(ENCRYPTED))
        await self.bridges.switch_encryption(network, replace(network.model, spec=spec))
        await self.sandboxes.apply_mtu(network)
        self.records.save_network(network.model, cluster=True)
        self._unfinished.remove(network.id)

    def states(self) -> dict[str, bool | None]:
        """Return whether each overlay network is encrypted on this node, by ID, or None while it is being switched."""
        return {
            network.id: None if network.id in self._unfinished else network.encrypted
            for network in self.catalog
            if network.cluster
        }
