"""Offers promises while the only manager's node cannot respond to requests for them: during its reboot, and while its daemon is blocked.

Without a promise, the primary would have to fence its tasks, although nothing can fail over without that manager.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress

import structlog

from common.aio.supervise import describe_failure
from common.errors import ShoalError
from common.model import VolumePlacement
from worker.peers.client import PeerClient
from worker.storage.fencing.held_promises import OfferTicket, PromiseOffer
from worker.storage.fencing.peer_lease_client import OFFER_PATH, call_peer
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.fencing.promise_releases import PromiseReleaser

STALL_OFFER_INTERVAL = 2.0  # seconds
SHUTDOWN_OFFER_TIMEOUT = 10.0  # seconds

log = structlog.get_logger()


async def offer_promises_for_reboot(
    server: VolumePeerLeaseServer, releaser: PromiseReleaser, peers: PeerClient
) -> None:
    """Let the primaries keep their tasks running until this node has booted. One that gets no promise fences them."""

    async def offer(placements: Sequence[VolumePlacement]) -> None:
        names = [placement.spec.name for placement in placements]
        address = _primary_address(placements)
        try:
            async with asyncio.timeout(SHUTDOWN_OFFER_TIMEOUT):
                ticket = await call_peer(peers, "GET", address, OFFER_PATH, None, OfferTicket)
                promises = server.promise_for_reboot(placements)
                await server.persist()
                await call_peer(peers, "POST", address, OFFER_PATH, PromiseOffer(ticket, promises), type(None))
        except (ShoalError, OSError) as error:
            reason = describe_failure(error)
            log.warning("failed to promise not to take over during the reboot", volumes=names, error=reason)
        else:
            log.info("promised not to take over during the reboot", volumes=names)

    await releaser.stop()
    async with peers.keep_open():
        await asyncio.gather(*map(offer, _group_by_primary(server.list_dependent_volumes())))


async def offer_promises_during_stall(server: VolumePeerLeaseServer, peers: PeerClient) -> None:
    """Offer promises until canceled. This runs in another thread than the blocked event loop, so it neither logs nor uses the disk."""

    async def offer(placements: Sequence[VolumePlacement]) -> None:
        address = _primary_address(placements)
        with suppress(ShoalError):
            ticket = await call_peer(peers, "GET", address, OFFER_PATH, None, OfferTicket)
            promises = server.promise_for_stall(placements)
            await call_peer(peers, "POST", address, OFFER_PATH, PromiseOffer(ticket, promises), type(None))

    while groups := _group_by_primary(server.list_dependent_volumes()):
        async with peers.keep_open():
            await asyncio.gather(*map(offer, groups), asyncio.sleep(STALL_OFFER_INTERVAL))


def _group_by_primary(placements: Iterable[VolumePlacement]) -> list[list[VolumePlacement]]:
    groups = defaultdict[str, list[VolumePlacement]](list)
    for placement in placements:
        groups[placement.primary].append(placement)
    return [*groups.values()]


def _primary_address(placements: Sequence[VolumePlacement]) -> str:
    return placements[0].addresses.get(placements[0].primary, "")
