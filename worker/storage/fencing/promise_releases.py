"""Ends this node's promises early, as soon as the primaries confirm that they no longer rely on them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from common.errors import ShoalError
from worker.peers.client import PeerClient
from worker.storage.fencing.held_promises import PromiseReleaseRequest, PromiseReleaseResponse
from worker.storage.fencing.peer_lease_client import RELEASE_PATH, call_peer
from worker.storage.fencing.peer_lease_server import GrantedPromise, VolumePeerLeaseServer

RELEASE_INTERVAL = 0.5  # seconds; a primary that dies before its release delays the failover


class PromiseReleaser:
    def __init__(self, server: VolumePeerLeaseServer, peers: PeerClient) -> None:
        self._server = server
        self._peers = peers
        self._requests_lock = asyncio.Lock()
        self._is_stopped = False

    async def run(self) -> None:
        while True:
            await self._server.has_promises.wait()
            async with self._peers.keep_open():
                while self._server.has_promises.is_set():
                    await self._request_releases()
                    await asyncio.sleep(RELEASE_INTERVAL)

    async def stop(self) -> None:
        """Send no more requests, because each one makes a primary forget this node's offers."""
        async with self._requests_lock:
            self._is_stopped = True

    async def _request_releases(self) -> None:
        async with self._requests_lock:
            if not self._is_stopped:
                by_primary = self._server.group_promises_by_primary()
                await asyncio.gather(*(self._request_release(*item) for item in by_primary.items()))

    async def _request_release(self, primary: str, promises: Mapping[str, GrantedPromise]) -> None:
        placements = self._server.get_placements()
        addresses = (placements[name].addresses.get(primary) for name in promises if name in placements)
        address = next(filter(None, addresses), "")
        if not address:
            return

        request = PromiseReleaseRequest(primary, [*promises])
        with suppress(ShoalError):  # the promises then run out
            response = await call_peer(self._peers, "POST", address, RELEASE_PATH, request, PromiseReleaseResponse)
            self._server.shorten_promises(promises, response.seconds)
