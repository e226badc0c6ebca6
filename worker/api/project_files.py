"""Serves the endpoints that check and combine a project's files (common/protocol/project_files_api.py)."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.compose.names import check_stack_name
from common.errors import Forbidden
from common.protocol.project_files_api import (
    CHECK_FILES_PATH,
    CHECK_LOCAL_FILES_PATH,
    COMBINE_FILES_PATH,
    FIND_DIRECTORIES_PATH,
    LOCAL_DIRECTORIES_PATH,
    CheckFilesRequest,
)
from worker.api.access.preview_access import PreviewAccess
from worker.api.projects.files import ProjectFileStore, check_local_volume, find_local_directories
from worker.api.transport.uploads import read_compressed_json
from worker.volumes.local import LocalVolumeStore


def routes(files: ProjectFileStore, previews: PreviewAccess) -> list[web.RouteDef]:
    async def combine(request: web.Request) -> web.Response:
        stack = authorize_stack(request.match_info["name"])
        query = request.query
        files.manager.require_local_manager()
        async with previews.register_and_confine(stack):
            await files.combine(
                stack, tag=query.get("tag", ""), deployed=query.get("deployed", ""), uploaded=query.get("uploaded", "")
            )
        return web.Response(status=204)

    async def check(request: web.Request) -> web.Response:
        stack = authorize_stack(request.match_info["name"])
        body = await read_compressed_json(request, CheckFilesRequest)
        return http.json_response(await files.check(stack, body))

    async def find_directories(request: web.Request) -> web.Response:
        return http.json_response(await files.find_directories(request.query.getall("directory", [])))

    return [
        web.post(CHECK_FILES_PATH, check),
        web.post(COMBINE_FILES_PATH, combine),
        web.get(FIND_DIRECTORIES_PATH, find_directories, allow_head=False),
    ]


def node_routes(volumes: LocalVolumeStore) -> list[web.RouteDef]:
    """Return the routes that other nodes reach through the tunnel."""

    async def check(request: web.Request) -> web.Response:
        body = await http.read_json(request, CheckFilesRequest)
        return http.json_response(await check_local_volume(volumes, body))

    async def find_directories(request: web.Request) -> web.Response:
        return http.json_response(await find_local_directories(request.query.getall("directory", [])))

    return [
        web.post(CHECK_LOCAL_FILES_PATH, check),
        web.get(LOCAL_DIRECTORIES_PATH, find_directories, allow_head=False),
    ]


def authorize_stack(name: str) -> str:
    """Return the name if the caller has access to that stack. Raises Forbidden and InvalidArgument."""
    stack = check_stack_name(name)
    user = caller.current_caller()
    if stack in user.preview_groups:
        raise Forbidden(f"{stack} is a preview group: name one of its previews, such as {stack}-1", ("stack", stack))
    if user.role == DEPLOY and not user.has_stack(stack):
        raise Forbidden(f"access to stack {stack} is denied: it is not a stack of user {user.name}", ("stack", stack))
    return stack
