"""Renews a primary's lease during a manager outage, by asking every replica node to promise to delay its promotion.

A replica node refuses if it can reach a manager, because the managers are then up and the primary is partitioned from them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import aiohttp
import msgspec
import structlog

from common.errors import ShoalError, Unavailable
from common.identity.client import read_or_raise
from common.model import SECOND, VolumePlacement
from worker.peers.client import PeerClient
from worker.storage.fencing.deadlines import volume_lease_duration
from worker.storage.fencing.lease import VolumeLease, seconds_since_boot
from worker.storage.fencing.peer_lease_server import PROMISE_PATH, NoFailoverPromiseRequest

PEER_RESPONSE_TIMEOUT = 2.0  # seconds
SILENCE_THRESHOLD = 0.25  # share of the lease that must pass without a leader ack before peers are asked
POLL_INTERVAL = 1.0  # seconds; also the minimum time between requests
RENEWALS_PER_LEASE = 12

log = structlog.get_logger()


class VolumePeerLeaseClient:
    def __init__(self, lease: VolumeLease, peers: PeerClient, clock: Callable[[], float] = seconds_since_boot) -> None:
        self._lease = lease
        self._peers = peers
        self._clock = clock
        self._last_request_times: dict[str, float] = {}
        self._logged_errors: dict[str, str] = {}  # last logged error, by volume

    async def run(self) -> None:
        while True:
            await self._lease.has_leased_volumes.wait()
            await asyncio.sleep(POLL_INTERVAL)
            due = [placement for placement in self._lease.leased_volumes.values() if self._needs_renewal(placement)]
            if due:
                async with self._peers.keep_open():
                    await asyncio.gather(*map(self._renew_from_peers, due))

    def _needs_renewal(self, placement: VolumePlacement) -> bool:
        name, duration, now, acked_at = (
            placement.spec.name,
            volume_lease_duration([placement]),
            self._clock(),
            self._lease.lease_clock.last_acked_heartbeat,
        )
        silent = acked_at > 0 and now - acked_at > SILENCE_THRESHOLD * duration
        if not silent:
            self._logged_errors.pop(name, None)
        return silent and now - self._last_request_times.get(name, 0.0) >= duration / RENEWALS_PER_LEASE

    async def _renew_from_peers(self, placement: VolumePlacement) -> None:
        name = placement.spec.name
        sent_at = self._last_request_times[name] = self._clock()
        try:
            replicas = {*placement.replicas, *placement.addresses} - {placement.primary}
            await asyncio.gather(*(self._request_promise(placement, node_id) for node_id in sorted(replicas)))
        except ShoalError as error:
            self._log_outcome(name, f"{error.message}: tasks that write to the volume will be stopped soon")
            return
        self._log_outcome(name, "")
        self._lease.renew_from_replica_promises(placement, sent_at)

    async def _request_promise(self, placement: VolumePlacement, node_id: str) -> None:
        """Raises ShoalError if the node refuses or is unreachable."""
        promise = NoFailoverPromiseRequest(
            node_id, placement.spec.name, placement.epoch, placement.spec.failover_after / SECOND
        )
        try:
            async with (
                asyncio.timeout(PEER_RESPONSE_TIMEOUT),
                self._peers.request(
                    "POST", placement.addresses.get(node_id, ""), PROMISE_PATH, data=msgspec.json.encode(promise)
                ) as response,
            ):
                await read_or_raise(response)
        except (aiohttp.ClientError, OSError) as error:
            raise Unavailable(f"node {node_id} is unreachable ({type(error).__name__})") from None

    def _log_outcome(self, name: str, error: str) -> None:
        if self._logged_errors.get(name) == error:
            return
        self._logged_errors[name] = error
        if error:
            log.warning(
                "managers are unreachable and peer lease renewal failed, volume may fail over",
                volume=name,
                reason=error,
            )
        else:
            log.warning("managers are unreachable, lease renewed by the replica nodes", volume=name)
