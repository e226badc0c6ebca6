"""Serves the endpoints that find and import Docker Compose projects (common/protocol/compose_import_api.py)."""

from __future__ import annotations

from contextlib import aclosing

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.compose.names import check_stack_name
from common.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from common.model import Deployment
from common.model.compose_import import ComposeImport, FoundComposeProject
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.protocol.compose_import_api import ADVANCE_IMPORT_PATH, ADVANCE_LOCAL_IMPORT_PATH, FIND_PROJECT_PATH
from common.settings import DaemonSettings
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.tunnel.remote_post import post_to_node
from worker.compose_import.importer import ComposeImporter
from worker.compose_import.survey import SURVEY_TIMEOUT, find_projects
from worker.engine.containers import ContainerManager
from worker.membership.manager_api import LocalManagerClient

NODE_TIMEOUT = SURVEY_TIMEOUT + 2  # seconds


def routes(manager: LocalManagerClient, pool: NodeTunnelPool) -> list[web.RouteDef]:
    async def advance(request: web.Request) -> web.Response:
        record = await _read_record(request)
        manager.require_local_manager()
        node = next((node for node in await _list_nodes(manager) if node.node_id == record.node_id), None)
        if node is None:
            raise Unavailable(f"node {record.node_name} is not in the cluster")
        async with aclosing(post_to_node(pool, node, ADVANCE_LOCAL_IMPORT_PATH, record)) as lines:
            return web.Response(body=b"".join([line async for line in lines]), content_type="application/json")

    return [web.post(ADVANCE_IMPORT_PATH, advance)]


def node_routes(
    settings: DaemonSettings, containers: ContainerManager, importer: ComposeImporter
) -> list[web.RouteDef]:
    """Return the routes that other nodes reach through the tunnel."""

    async def find(request: web.Request) -> web.Response:
        name = check_stack_name(request.query.get("name", ""))
        return http.json_response(await find_projects(settings, containers.list(), name))

    async def advance(request: web.Request) -> web.Response:
        return http.json_response(await importer.advance(await _read_record(request)))

    return [web.get(FIND_PROJECT_PATH, find, allow_head=False), web.post(ADVANCE_LOCAL_IMPORT_PATH, advance)]


async def with_compose_projects(
    deployment: Deployment, stack: str, manager: LocalManagerClient, pool: NodeTunnelPool
) -> Deployment:
    """Add what the nodes have of a Compose project with the stack's name."""
    target = f"{FIND_PROJECT_PATH}?name={check_stack_name(stack)}"
    projects = []
    notes = [*deployment.notes]
    for node, result in await pool.get_json_from_nodes(await _list_nodes(manager), target, NODE_TIMEOUT):
        if isinstance(result, NotFound):  # the node is down, or runs version 0.2.0
            continue
        if isinstance(result, ShoalError):
            notes.append(f"cannot check node {node.host} for a Docker Compose project: {result.message}")
        else:
            found = msgspec.convert(result, list[FoundComposeProject])
            projects += [replace(project, node_id=node.node_id) for project in found]
    return replace(deployment, compose_projects=projects, notes=notes)


async def _read_record(request: web.Request) -> ComposeImport:
    record = await http.read_json(request, ComposeImport)
    if not (record.id and record.stack and record.node_id):
        raise InvalidArgument("an import requires ID, Stack and NodeID")
    return record


async def _list_nodes(manager: LocalManagerClient) -> list[NodeLocation]:
    return msgspec.json.decode(await manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
