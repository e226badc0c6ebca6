"""Renews a primary's lease during a manager outage, by asking every replica node to promise to delay its promotion.

A replica node refuses if it can reach a manager, because the managers are then up and the primary is partitioned from them.
A node that has offered a promise in advance is not asked. This module also receives those offers, and the requests to release promises.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeVar

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.api import http
from common.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from common.identity.client import read_or_raise
from common.identity.tls import PeerIdentity
from common.model import SECOND, VolumePlacement
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute
from worker.storage.fencing.deadlines import volume_lease_duration
from worker.storage.fencing.held_promises import PromiseOffer, PromiseReleaseRequest
from worker.storage.fencing.lease import VolumeLease, seconds_since_boot
from worker.storage.fencing.peer_lease_server import PROMISE_PATH, NoFailoverPromiseRequest

OFFER_PATH = "/shoal/v1/promise/offer"
RELEASE_PATH = "/shoal/v1/promise/release"
PEER_RESPONSE_TIMEOUT = 2.0  # seconds
SILENCE_THRESHOLD = 0.25  # share of the lease that must pass without a leader ack before peers are asked
POLL_INTERVAL = 1.0  # seconds; also the minimum time between requests
RENEWALS_PER_LEASE = 12

T = TypeVar("T")

log = structlog.get_logger()


async def call_peer(peers: PeerClient, method: str, address: str, path: str, body: object, response_type: type[T]) -> T:
    """Send one message about promises. Raises ShoalError if the node refuses or is unreachable."""
    try:
        async with (
            asyncio.timeout(PEER_RESPONSE_TIMEOUT),
            peers.request(method, address, path, data=msgspec.json.encode(body) if body else None) as response,
        ):
            return msgspec.json.decode(await read_or_raise(response) or b"null", type=response_type)
    except (aiohttp.ClientError, OSError, msgspec.MsgspecError) as error:
        raise Unavailable(f"the node at {address} is unreachable ({type(error).__name__})") from None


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
        sent_at = self._last_request_times[name] = self._lease.held_promises.begin_renewal(placement)
        node_ids = self._lease.held_promises.list_nodes_without_offer(placement)
        try:
            await asyncio.gather(*(self._request_promise(placement, node_id) for node_id in node_ids))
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
        await call_peer(self._peers, "POST", placement.addresses.get(node_id, ""), PROMISE_PATH, promise, type(None))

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

    def routes(self) -> list[PeerRoute]:
        return [
            PeerRoute("GET", OFFER_PATH, self._handle_ticket_request),
            PeerRoute("POST", OFFER_PATH, self._handle_offer),
            PeerRoute("POST", RELEASE_PATH, self._handle_release_request),
        ]

    async def _handle_ticket_request(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        return http.json_response(self._lease.held_promises.issue_ticket())

    async def _handle_offer(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        self._lease.held_promises.accept_offer(peer.node_id, await _read_message(request, PromiseOffer))
        return http.empty_response()

    async def _handle_release_request(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        release = await _read_message(request, PromiseReleaseRequest)
        if release.to != self._lease.node_id():
            raise Conflict(f"the release request is addressed to another node ({release.to})")
        last_ack = self._lease.lease_clock.last_acked_heartbeat
        response = self._lease.held_promises.release(peer.node_id, release.names, self._lease.placements, last_ack)
        return http.json_response(response)


async def _read_message(request: web.Request, message_type: type[T]) -> T:
    try:
        return msgspec.json.decode(await request.read(), type=message_type)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid message about promises: {error}") from None
