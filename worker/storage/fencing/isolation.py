"""Suspends the writers of replicated volumes while their node is cut off, because a failover would lose what they write.

A node is isolated if its lease is not being renewed and no manager or replica node responds to a TCP handshake. The peer's kernel
responds even while its daemon is stopped or overloaded, so upgrades, elections and stalls suspend nothing. This only limits the
loss: the watchdog (worker/storage/fencing/guard.py) alone guarantees a single writer. A task keeps running while offered promises
rule out a failover, as during the reboot of the only manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import structlog

from common.net.connect import is_host_reachable
from worker.engine.container.container import Container
from worker.storage.fencing.lease import VolumeLease

PROBE_INTERVAL = 1.0  # seconds
PROBE_AFTER = 3.0  # seconds without a lease renewal
FAILED_PROBES_TO_SUSPEND = 3  # probes are counted instead of seconds, so that a stall of this node is not a partition

log = structlog.get_logger()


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
        if await self._has_contact() or self._is_failover_ruled_out():
            self._failed_probes = 0
            return

        if self._last_ack != self._lease.lease_clock.last_acked_heartbeat:
            self._last_ack = self._lease.lease_clock.last_acked_heartbeat
            self._failed_probes = 0  # a manager still renews the lease, although late
        self._failed_probes += 1
        if self._failed_probes >= FAILED_PROBES_TO_SUSPEND:
            self._suspend_writers()

    async def _has_contact(self) -> bool:
        if self._lease.seconds_since_renewal() < PROBE_AFTER:
            return True
        responses = await asyncio.gather(*map(self._probe, self._peer_addresses()))
        return not responses or any(responses) or self._lease.seconds_since_renewal() < PROBE_AFTER

    def _is_failover_ruled_out(self) -> bool:
        """Return whether offers cover all writers. Probes then do not count: one can still fail as the returning node ends its offers."""
        writers = self._lease.running_writers()
        return bool(writers) and not any(map(self._lease.can_fail_over, writers))

    def _peer_addresses(self) -> set[str]:
        addresses = {address for address in self._manager_addresses() if not address.startswith("unix://")}
        for placement in self._lease.leased_volumes.values():
            addresses.update(placement.addresses.get(node_id, "") for node_id in placement.replicas)
        return addresses - {""}

    def _suspend_writers(self) -> None:
        for container in self._lease.running_writers():
            if container.suspended or self._is_stopping(container) or not self._lease.can_fail_over(container):
                continue
            log.warning("node is isolated, pausing a task with a replicated volume", container=container.name)
            self._lease.suspend_writer(container)

    def _is_stopping(self, container: Container) -> bool:
        if container.is_permanently_stopped or container.state.manually_stopped or container.state.stopped_by_shutdown:
            return True
        return (self._lease.time_remaining(container) or 0) <= 0
