"""Serves `shoal node ok-to-stop`, which reports what would break while a node is down.

The manager reports on services, and the node itself on its standalone containers.
"""

from __future__ import annotations

from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import ShoalError
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.protocol.checkup import STOP_IMPACT_PATH, UNKNOWN, WARNING, Finding, StopImpact
from worker.api.tunnel import usage
from worker.api.tunnel.pool import TunnelPool
from worker.engine.resource_usage import UsageSample
from worker.membership.manager_api import ManagerApi

OK_TO_STOP_PATH = "/shoal/v1/cluster/nodes/{id}/absence"
NODE_TIMEOUT = 15.0  # seconds


def routes(manager: ManagerApi, pool: TunnelPool) -> list[web.RouteDef]:
    async def get_stop_impact(request: web.Request) -> web.Response:
        manager.require_local_manager()
        name = quote(request.match_info["id"], safe="")
        told = msgspec.json.decode(await manager.call("GET", f"{STOP_IMPACT_PATH}/{name}"), type=StopImpact)
        places = msgspec.json.decode(await manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
        there = [place for place in places if place.node_id == told.node_id and told.state != "down"]
        for _, answer in await pool.get_all(there, usage.NODE_USAGE_PATH, NODE_TIMEOUT):
            told = add_container_findings(told, answer)
        return http.json_response(told)

    return [web.get(OK_TO_STOP_PATH, get_stop_impact)]


def add_container_findings(told: StopImpact, answer: object) -> StopImpact:
    """Add findings about standalone containers. `answer` is the node's UsageSample, or the ShoalError from requesting it."""
    known = None if isinstance(answer, ShoalError) else msgspec.convert(answer, UsageSample).others
    if known is None:
        why = answer.message if isinstance(answer, ShoalError) else "it runs an older Shoal"
        text = f"nobody knows which containers outside of services run there: {why}"
        found = Finding(level=UNKNOWN, topic="containers", text=text, next="`docker ps` there")
        return replace(told, findings=[*told.findings, found])
    told = replace(told, returning=known.running - known.ending)
    if not known.ending:
        return told
    text = f"containers outside of services that would not start again with the machine: {known.ending}"
    step = "`docker ps` there shows them; `docker update --restart unless-stopped NAME` lets one start again"
    return replace(told, findings=[*told.findings, Finding(level=WARNING, topic="containers", text=text, next=step)])
