"""Serves the swarm endpoints for this node's own membership: init, join, leave, unlock and restore. The manager serves the rest."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from common.api import http
from common.model.base import Spec
from common.protocol.node_data import OWN_NODE_DATA_PATH
from worker.membership.lifecycle import SwarmLifecycle


class SwarmJoinRequest(Spec, frozen=True, kw_only=True):
    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    remote_addrs: list[str] = []
    join_token: str = ""
    availability: str = "active"
    skip_link_test: bool = False  # `cluster create` tests all new nodes together


class SwarmUnlockRequest(Spec, frozen=True, kw_only=True):
    unlock_key: str = ""


class SwarmEndpoints:
    def __init__(self, lifecycle: SwarmLifecycle) -> None:
        self._lifecycle = lifecycle

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post("/swarm/init", self.init),
            web.post("/swarm/join", self.join),
            web.post("/swarm/leave", self.leave),
            web.get(OWN_NODE_DATA_PATH, self.get_leave_warnings),
            web.post("/swarm/unlock", self.unlock),
            web.post("/shoal/v1/cluster/restore", self.restore),
        ]

    async def init(self, request: web.Request) -> web.Response:
        """Create a cluster. The manager validates the spec; this node adds its listen address and its CSR."""
        includes_warnings = http.query_bool(request, "warnings")  # Docker's response is only the node ID
        result = await self._lifecycle.init_cluster(await http.read_json(request, dict[str, Any]))
        return http.json_response(result if includes_warnings else result.node_id)

    async def join(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, SwarmJoinRequest)
        warnings = await self._lifecycle.join(
            body.remote_addrs,
            body.join_token,
            listen=body.listen_addr,
            advertise=body.advertise_addr,
            data_path=body.data_path_addr,
            availability=body.availability or "active",
            tests_links=not body.skip_link_test,
        )
        return http.json_response({"Warnings": warnings}) if warnings else http.empty_response(200)

    async def leave(self, request: web.Request) -> web.Response:
        losses = await self._lifecycle.fetch_leave_warnings()
        await self._lifecycle.leave(force=http.query_bool(request, "force"))
        return http.json_response({"Warnings": losses.warnings}) if losses.warnings else http.empty_response(200)

    async def get_leave_warnings(self, _: web.Request) -> web.Response:
        return http.json_response(await self._lifecycle.fetch_leave_warnings())

    async def unlock(self, request: web.Request) -> web.Response:
        await self._lifecycle.unlock((await http.read_json(request, SwarmUnlockRequest)).unlock_key)
        return http.empty_response(200)

    async def restore(self, request: web.Request) -> web.Response:
        """Restore a cluster from the decrypted backup in the body and return the node id. The query sets the manager's addresses.

        `POST /shoal/v1/cluster/restore`: Makes this node the manager of the cluster whose unencrypted backup is the body.
        """
        names = ("listen", "advertise", "dataPath")
        addresses = [request.query.get(name, "") for name in names]
        return http.json_response(await self._lifecycle.restore(await http.read_large_body(request), *addresses))


def routes(lifecycle: SwarmLifecycle) -> list[web.RouteDef]:
    return SwarmEndpoints(lifecycle).routes()
