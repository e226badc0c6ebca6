"""Single-use dashboard tickets. The leader stores them in memory, so they can be redeemed through any manager."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.auth import tickets
from common.errors import Unavailable
from manager.auth.ca.authorizer import PEER_KEY
from manager.dispatcher.remote.managers import RemoteManagers

LEADER_REQUEST_TIMEOUT = 5.0  # seconds


class AuthTicketsApi:
    def __init__(self, remote_managers: RemoteManagers) -> None:
        self._remote_managers = remote_managers
        self._ticket_store = tickets.AuthTicketStore()

    def routes(self) -> list[web.RouteDef]:
        return [web.put(tickets.TICKETS_PATH, self.add), web.delete(tickets.TICKETS_PATH, self.redeem)]

    async def add(self, request: web.Request) -> web.Response:
        holder = await request.read()
        if await self._forward_to_leader(request, holder) is None:
            self._ticket_store.add(request.match_info["key"], holder)
        return http.empty_response()

    async def redeem(self, request: web.Request) -> web.Response:
        """Consume the ticket both here and on the leader, which also has it if only its response to `add` was lost."""
        local_holder = self._ticket_store.redeem(request.match_info["key"])
        leader_holder = await self._forward_to_leader(request, b"")
        return web.Response(body=leader_holder or local_holder)

    async def _forward_to_leader(self, request: web.Request, body: bytes) -> bytes | None:
        """Return the leader's response, or None if this manager is the leader, or the leader is unavailable."""
        if PEER_KEY in request:  # another manager has forwarded it
            return None
        try:
            return await self._remote_managers.call_leader(request.method, request.path, body, LEADER_REQUEST_TIMEOUT)
        except Unavailable:
            return None
