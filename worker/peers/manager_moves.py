"""Sends a manager's new address to the workers, which may know no other manager to learn it from."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.aio.backoff import Backoff
from common.api import http
from common.errors import Forbidden, ShoalError, Unavailable
from common.identity.client import request_body_kwargs
from common.identity.tls import PeerIdentity
from worker.membership.addresses import split_host_port
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute

MANAGER_MOVE_PATH = "/shoal/v1/manager-move"
EVENTS_PATH = "/shoal/v1/events"
RETRY_BACKOFF = (0.5, 30.0)  # initial and maximum seconds
REQUEST_TIMEOUT = 10.0  # seconds

log = structlog.get_logger()


class ManagerMove(msgspec.Struct, frozen=True):
    """Reports that the manager that was at one of `former` (host:port) is now at `current`."""

    former: list[str]
    current: str


def manager_move_route(membership: NodeMembership, is_connected: Callable[[], bool]) -> PeerRoute:
    """Return the route that receives a move.

    A node follows only a manager that it still lists, and only while it has no session. A removed manager that was restored from
    an earlier copy of its disk therefore cannot take its former workers back.
    """

    async def receive(request: web.Request, peer: PeerIdentity) -> web.Response:
        if peer.role != "manager":
            raise Forbidden(f"node {peer.node_id} is not a manager")
        move = await http.read_json(request, ManagerMove)
        split_host_port(move.current)  # rejects an invalid address
        if not set(move.former).isdisjoint(membership.identity.managers):
            if is_connected():
                raise Unavailable("this node still has a session with a manager")
            await membership.replace_manager_address(move.former, move.current)
        return http.empty_response(200)

    return PeerRoute("POST", MANAGER_MOVE_PATH, receive)


class ManagerMoveAnnouncer:
    """Announces the local manager's move to each worker once, and again while it is down: a restored disk has the old address."""

    def __init__(self, membership: NodeMembership, manager: LocalManagerClient, peers: PeerClient) -> None:
        self._membership = membership
        self._manager = manager
        self._peers = peers

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            while True:
                announcement = group.create_task(self._announce(), name="announce address")
                await self._membership.wait_for_identity_switch()
                announcement.cancel()

    async def _announce(self) -> None:
        identity = self._membership.identity
        if not identity.former_addresses or not self._membership.runs_manager:
            return
        move = ManagerMove(identity.former_addresses, identity.advertise)
        informed: set[str] = set()
        backoff = Backoff(*RETRY_BACKOFF)
        while True:
            try:
                # The stream is opened first, so that no change after the listing of the workers is missed.
                async with self._manager.request("GET", EVENTS_PATH) as events:
                    needs_another_round = await self._inform_workers(move, informed)
                    if not needs_another_round:
                        await _wait_for_node_event(events)
            except (ShoalError, aiohttp.ClientError, OSError) as error:
                log.debug("failed to watch the workers", error=str(error))
            await asyncio.sleep(backoff.next_delay())

    async def _inform_workers(self, move: ManagerMove, informed: set[str]) -> bool:
        """Send the move to the workers that may not know it, and return whether another round is needed."""
        workers = await self._manager.get("/nodes", None, filters='{"role":["worker"]}')
        if workers is None:
            return True
        states = {node["Description"].get("Peers"): node["Status"]["State"] for node in workers}
        informed -= {address for address, state in states.items() if state == "down"}
        pending = [address for address in states if address and address not in informed]
        await asyncio.gather(*(self._send(move, address, informed) for address in pending))
        return bool(pending)

    async def _send(self, move: ManagerMove, address: str, informed: set[str]) -> None:
        try:
            async with (
                asyncio.timeout(REQUEST_TIMEOUT),
                self._peers.keep_open(),
                self._peers.checked_request("POST", address, MANAGER_MOVE_PATH, **request_body_kwargs(move)),
            ):
                informed.add(address)
        except (ShoalError, aiohttp.ClientError, OSError) as error:
            log.debug("failed to announce this manager's address", to=address, error=str(error))


async def _wait_for_node_event(events: aiohttp.ClientResponse) -> None:
    """Wait until a node changes or the stream ends."""
    async for line in events.content:
        if msgspec.json.decode(line)["Type"] == "node":
            return
