"""Programs the cluster's networking on this node: peers, and the VIPs, DNS names and published ports of services.

A network is also ensured when a task that needs it is prepared (worker/agent/host.py). It is removed here once it is neither
assigned nor in use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from common.aio.change_signal import ChangeSignal
from common.aio.supervise import describe_failure
from common.aio.timeouts import wait_event
from common.protocol.wire import Assignments, Peer, ServiceEndpoint
from worker.network.base import ClusterNetworks

RETRY_DELAY = 2.0  # seconds after a failure, unless another update arrives first
PORT_RETRY_INTERVAL = 10.0  # seconds between attempts to bind a port that another process holds

log = structlog.get_logger()


class ServiceNetworkProgrammer:
    """Programs only the latest assignments, skipping those that are superseded while an update is in progress."""

    def __init__(self, networks: ClusterNetworks, data_path: Callable[[], str] = lambda: "") -> None:
        self.networks = networks
        self._data_path = data_path
        self._desired = Assignments()
        self._changed = networks.resync_requested
        self._requested_generation = self._attempted_generation = 0  # updates received, and updates attempted
        self._attempt_done = ChangeSignal()
        self._programmed: dict[str, ServiceEndpoint] | None = None
        self._programmed_peers: tuple[dict[str, Peer], str] | None = None  # peers and the local data path address

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._desired = assignments
        self._requested_generation += 1
        self._changed.set()

    def request_resync(self) -> None:
        """Reconcile again, because a removed task may have been a network's last user, or the node's address has changed."""
        self._changed.set()

    async def wait_programmed(self) -> None:
        """Wait until all earlier updates have been attempted. Failures count too, so that callers are never blocked indefinitely."""
        generation = self._requested_generation
        await self._attempt_done.wait_until(lambda: self._attempted_generation >= generation)

    async def run(self, in_use: Callable[[], set[str]]) -> None:
        """Program updates forever. `in_use` returns the IDs of the networks on which tasks still have endpoints."""
        if not self._requested_generation:
            self._changed.clear()  # crash recovery may have set it, but the assignments are not known yet
        while True:
            await self._changed.wait()
            self._changed.clear()
            generation = self._requested_generation
            ok = await self._apply(self._desired, in_use)
            self._attempted_generation = generation
            self._attempt_done.notify()
            if not ok or self.networks.conflicting_ports:
                await wait_event(PORT_RETRY_INTERVAL if ok else RETRY_DELAY, self._changed)
                self._changed.set()

    async def _apply(self, desired: Assignments, in_use: Callable[[], set[str]]) -> bool:
        """Run every step, even after a failure, and return whether all succeeded.

        Unused networks are removed first, because new ones may reuse their subnets, as happens after joining a cluster. DNS names
        and VIPs come last, once their backends are reachable.
        """
        steps = [partial(self.networks.remove_unused, lambda: in_use() | self._desired.networks.keys())]
        steps += [partial(self.networks.ensure_network, network) for network in desired.networks.values()]
        steps += [partial(self._program_peers, desired.peers)]
        steps += [partial(self.networks.sync_encryption, network) for network in desired.networks.values()]
        steps += [partial(self._program_endpoints, desired.endpoints)]
        return all([await _try_step(step) for step in steps])

    async def _program_peers(self, peers: dict[str, Peer]) -> None:
        desired = peers, self._data_path()
        if desired != self._programmed_peers:
            await self.networks.set_peers(list(peers.values()))
            self._programmed_peers = desired

    async def _program_endpoints(self, endpoints: dict[str, ServiceEndpoint]) -> None:
        if endpoints != self._programmed or self.networks.conflicting_ports:
            await self.networks.set_endpoints(list(endpoints.values()))
            self._programmed = endpoints


async def _try_step(step: Callable[[], Awaitable[None]]) -> bool:
    try:
        await step()
    except Exception as error:  # noqa: BLE001 (one network's failure must not stop the others)
        log.error("failed to program service networks", error=describe_failure(error))
        return False
    return True
