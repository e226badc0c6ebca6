"""Suspends the writers of replicated volumes while their node is cut off, because a failover would lose what they write.

While its lease is not being renewed, a primary probes the hosts of the managers and of its replicas with TCP handshakes. A volume is
at risk if none of them responds, or if both a replica and a majority of the managers do not, because those could fail it over.

A peer's kernel responds even while its daemon is stopped or overloaded, so upgrades, elections and stalls suspend nothing. This only
limits the loss: the watchdog (worker/storage/fencing/guard.py) alone guarantees a single writer. A task keeps running while offered
promises rule out a failover, as during the reboot of the only manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

import structlog

from common.model import VolumePlacement
from common.net.connect import is_host_reachable
from worker.engine.container.container import Container
from worker.storage.fencing.held_promises import HeldPromises
from worker.storage.fencing.lease import VolumeLease

PROBE_INTERVAL = 1.0  # seconds
PROBE_AFTER = 3.0  # seconds without a lease renewal
FAILED_PROBES_TO_SUSPEND = 3  # probes are counted instead of seconds, so that a stall of this node is not a partition

log = structlog.get_logger()


def is_volume_at_risk(
    placement: VolumePlacement, promises: HeldPromises, managers: Collection[str], responses: Mapping[str, bool]
) -> bool:
    """Return whether the volume could fail over to a replica that its writes do not reach.

    `managers` holds their addresses, and `responses` the result of each probe, by address. This node's own manager is not probed.
    """
    unpromised = promises.list_nodes_without_offer(placement)
    if responses and not any(responses.values()):
        return bool(unpromised)

    silent = {address for address, has_responded in responses.items() if not has_responded}
    if 2 * len(silent.intersection(managers)) <= len(managers):
        return False
    filled_replicas = (id for id in unpromised if id in placement.replicas and id in placement.states)
    return any(placement.addresses.get(id) in silent for id in filled_replicas)


class IsolationMonitor:
    """Suspends the tasks that run under `lease`, which resumes or kills them."""

    def __init__(
        self,
        lease: VolumeLease,
        manager_addresses: Callable[[], Sequence[str]],
        probe: Callable[[str], Awaitable[bool]] = is_host_reachable,
    ) -> None:
        self._lease = lease
        self._manager_addresses = manager_addresses
        self._probe = probe
        self._failed_probes = 0
        self._last_ack = 0.0  # the acknowledged heartbeat at the last failed probe

    async def run(self) -> None:
        while True:
            if not self._failed_probes:
                await self._lease.has_leased_volumes.wait()
            await asyncio.gather(self.check_isolation(), asyncio.sleep(PROBE_INTERVAL))

    async def check_isolation(self) -> None:
        writers = await self._find_writers_at_risk()
        if not writers:
            self._failed_probes = 0
            return

        if self._last_ack != self._lease.lease_clock.last_acked_heartbeat:
            self._last_ack = self._lease.lease_clock.last_acked_heartbeat
            self._failed_probes = 0  # a manager still renews the lease, although late
        self._failed_probes += 1
        if self._failed_probes >= FAILED_PROBES_TO_SUSPEND:
            self._suspend_writers(writers)

    async def _find_writers_at_risk(self) -> list[Container]:
        if self._lease.seconds_since_renewal() < PROBE_AFTER:
            return []
        addresses = [*self._peer_addresses()]
        responses = dict(zip(addresses, await asyncio.gather(*map(self._probe, addresses)), strict=True))
        if self._lease.seconds_since_renewal() < PROBE_AFTER:
            return []

        managers = {*self._manager_addresses()}
        at_risk = {
            name
            for name, placement in self._lease.leased_volumes.items()
            if is_volume_at_risk(placement, self._lease.held_promises, managers, responses)
        }
        return self._lease.running_writers(at_risk)

    def _peer_addresses(self) -> set[str]:
        addresses = {address for address in self._manager_addresses() if not address.startswith("unix://")}
        for placement in self._lease.leased_volumes.values():
            addresses.update(placement.addresses.get(node_id, "") for node_id in placement.replicas)
        return addresses - {""}

    def _suspend_writers(self, writers: Sequence[Container]) -> None:
        for container in writers:
            if container.suspended or self._is_stopping(container):
                continue
            log.warning("node is isolated, pausing a task with a replicated volume", container=container.name)
            self._lease.suspend_writer(container)

    def _is_stopping(self, container: Container) -> bool:
        if container.is_permanently_stopped or container.state.manually_stopped or container.state.stopped_by_shutdown:
            return True
        return (self._lease.time_remaining(container) or 0) <= 0
