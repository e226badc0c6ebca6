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
from common.protocol.checkup import STOP_IMPACT_PATH, UNKNOWN, WARNING, DoctorFinding, NodeStopImpact
from worker.api.tunnel import usage
from worker.api.tunnel.pool import NodeTunnelPool
from worker.engine.resource_usage import UsageSample
from worker.membership.manager_api import LocalManagerClient

OK_TO_STOP_PATH = "/shoal/v1/cluster/nodes/{id}/absence"
NODE_TIMEOUT = 15.0  # seconds


def routes(manager: LocalManagerClient, pool: NodeTunnelPool) -> list[web.RouteDef]:
    async def get_stop_impact(request: web.Request) -> web.Response:
        manager.require_local_manager()
        name = quote(request.match_info["id"], safe="")
        impact = msgspec.json.decode(await manager.call("GET", f"{STOP_IMPACT_PATH}/{name}"), type=NodeStopImpact)
        nodes = msgspec.json.decode(await manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
        targets = [node for node in nodes if node.node_id == impact.node_id and impact.state != "down"]
        for _, result in await pool.get_json_from_nodes(targets, usage.NODE_USAGE_PATH, NODE_TIMEOUT):
            impact = add_container_findings(impact, result)
        return http.json_response(impact)

    return [web.get(OK_TO_STOP_PATH, get_stop_impact)]


def add_container_findings(impact: NodeStopImpact, result: object) -> NodeStopImpact:
    """Add findings about standalone containers. `result` is the node's UsageSample, or the ShoalError from requesting it."""
    if isinstance(result, ShoalError):
        text = f"cannot list the node's standalone containers: {result.message}"
        finding = DoctorFinding(level=UNKNOWN, topic="containers", text=text, next="run `docker ps` on that node")
        return replace(impact, findings=[*impact.findings, finding])

    counts = msgspec.convert(result, UsageSample).standalone
    impact = replace(impact, restart_on_boot=counts.running - counts.non_restarting)
    if not counts.non_restarting:
        return impact
    text = f"standalone containers that would not restart after a reboot: {counts.non_restarting}"
    step = "list them with `docker ps` on that node, and run `docker update --restart unless-stopped NAME` for those that should restart"
    return replace(
        impact, findings=[*impact.findings, DoctorFinding(level=WARNING, topic="containers", text=text, next=step)]
    )
