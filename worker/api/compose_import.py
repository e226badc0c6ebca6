"""Serves the endpoints that find and import Docker Compose projects (common/protocol/compose_import_api.py)."""

from __future__ import annotations

import asyncio
from contextlib import aclosing

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.compose.import_choice import IMPORT_PROJECT
from common.compose.names import check_stack_name
from common.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from common.model import Deployment
from common.model.compose_import import ComposeImport, FoundComposeProject
from common.net.tunnel_api import NodeLocation
from common.protocol.compose_import_api import (
    ADVANCE_IMPORT_PATH,
    ADVANCE_LOCAL_IMPORT_PATH,
    ENV_FILES_PATH,
    FIND_PROJECT_PATH,
    LIST_PROJECTS_PATH,
    LOCAL_ENV_FILES_PATH,
)
from common.settings import DaemonSettings
from worker.api.tunnel.fan_out import list_nodes
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.tunnel.remote_post import post_to_node
from worker.compose_import.configuration import with_differences
from worker.compose_import.env_files import read_env_files
from worker.compose_import.importer import ComposeImporter
from worker.compose_import.survey import SURVEY_TIMEOUT, find_projects, list_docker_projects
from worker.engine.containers import ContainerManager
from worker.membership.manager_api import LocalManagerClient

NODE_TIMEOUT = SURVEY_TIMEOUT + 2  # seconds
_MAX_OTHER_PROJECTS = 100


def routes(manager: LocalManagerClient, pool: NodeTunnelPool) -> list[web.RouteDef]:
    async def advance(request: web.Request) -> web.Response:
        record = await _read_record(request)
        manager.require_local_manager()
        node = next((node for node in await list_nodes(manager) if node.node_id == record.node_id), None)
        if node is None:
            raise Unavailable(f"node {record.node_name} is not in the cluster")
        async with aclosing(post_to_node(pool, node, ADVANCE_LOCAL_IMPORT_PATH, record)) as lines:
            return web.Response(body=b"".join([line async for line in lines]), content_type="application/json")

    async def env_files(request: web.Request) -> web.Response:
        check_stack_name(request.query.get("name", ""))
        manager.require_local_manager()
        target = f"{LOCAL_ENV_FILES_PATH}?{request.rel_url.raw_query_string}"
        found = []
        failures = []
        for node, result in await pool.get_json_from_nodes(await list_nodes(manager), target, NODE_TIMEOUT):
            if isinstance(result, Conflict):
                raise result
            if isinstance(result, Unavailable):
                failures.append(f"\n  node {node.host}: {result.message}")
            elif not isinstance(result, ShoalError):  # the deploy reports the other failures
                found += result
        if failures and not found:
            raise Conflict(
                f"cannot read the env files of project {request.query['name']}, because no node that could be checked "
                f"has its containers:{''.join(failures)}"
            )
        return http.json_response(found)

    return [web.post(ADVANCE_IMPORT_PATH, advance), web.get(ENV_FILES_PATH, env_files, allow_head=False)]


def node_routes(
    settings: DaemonSettings, containers: ContainerManager, importer: ComposeImporter
) -> list[web.RouteDef]:
    """Return the routes that other nodes reach through the tunnel."""

    async def find(request: web.Request) -> web.Response:
        name = check_stack_name(request.query.get("name", ""))
        return http.json_response(await find_projects(settings, containers.list(), name))

    async def advance(request: web.Request) -> web.Response:
        return http.json_response(await importer.advance(await _read_record(request)))

    async def list_projects(request: web.Request) -> web.Response:
        return http.json_response(await list_docker_projects(settings))

    async def env_files(request: web.Request) -> web.Response:
        projects = await find_projects(settings, containers.list(), check_stack_name(request.query.get("name", "")))
        names = request.query.getall("file", ())
        found = [await asyncio.to_thread(read_env_files, project, names) for project in projects if project.directory]
        if not found and (failed := next((each for each in projects if each.is_incomplete), None)):
            raise Unavailable(failed.obstacles[0])
        return http.json_response(found)

    return [
        web.get(FIND_PROJECT_PATH, find, allow_head=False),
        web.get(LIST_PROJECTS_PATH, list_projects, allow_head=False),
        web.get(LOCAL_ENV_FILES_PATH, env_files, allow_head=False),
        web.post(ADVANCE_LOCAL_IMPORT_PATH, advance),
    ]


async def with_compose_projects(
    deployment: Deployment, stack: str, manager: LocalManagerClient, pool: NodeTunnelPool
) -> Deployment:
    """Add what the nodes have of a Compose project with the stack's name."""
    target = f"{FIND_PROJECT_PATH}?name={check_stack_name(stack)}"
    projects = []
    responding = []
    for node, result in await pool.get_json_from_nodes(await list_nodes(manager), target, NODE_TIMEOUT):
        if isinstance(result, ShoalError):
            found = [FoundComposeProject(obstacles=[result.message], is_incomplete=True, is_unreachable=True)]
        else:
            found = msgspec.convert(result, list[FoundComposeProject])
            responding.append(node)
        projects += [replace(project, node_id=node.node_id) for project in found]

    if not any(project.containers for project in projects):
        deployment = replace(deployment, other_projects=await _list_other_projects(responding, pool))
    elif deployment.import_choice == IMPORT_PROJECT:
        projects = [await asyncio.to_thread(with_differences, each, stack, deployment.project) for each in projects]
    return replace(deployment, compose_projects=projects)


async def _list_other_projects(nodes: list[NodeLocation], pool: NodeTunnelPool) -> dict[str, list[str]]:
    projects = {}
    for _, result in await pool.get_json_from_nodes(nodes, LIST_PROJECTS_PATH, NODE_TIMEOUT):
        if not isinstance(result, ShoalError):  # the list is only a hint
            projects.update(result)
    return dict(sorted(projects.items())[:_MAX_OTHER_PROJECTS])


async def _read_record(request: web.Request) -> ComposeImport:
    record = await http.read_json(request, ComposeImport)
    if not (record.id and record.stack and record.node_id):
        raise InvalidArgument("an import requires ID, Stack and NodeID")
    return record
