"""Single-use dashboard tickets. The leader stores them in memory, so they can be redeemed through any manager."""

from __future__ import annotations

from contextlib import suppress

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
        return [web.put(tickets.TICKETS_PATH, self.handle), web.delete(tickets.TICKETS_PATH, self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        holder = await request.read()
        if PEER_KEY not in request:  # the request is from the local daemon, not another manager
            with suppress(Unavailable):  # this manager is the leader, or the leader runs an older release
                return web.Response(
                    body=await self._remote_managers.call_leader(
                        request.method, request.path, holder, LEADER_REQUEST_TIMEOUT
                    )
                )
        key = request.match_info["key"]
        if request.method == "DELETE":
            return web.Response(body=self._ticket_store.redeem(key))
        self._ticket_store.add(key, holder)
        return http.empty_response()
