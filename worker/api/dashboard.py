"""Serves the dashboard's own endpoints, which return the current user and convert compose text to a deployment."""

from __future__ import annotations

from functools import partial
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller, route_policy
from common.errors import Forbidden, InvalidArgument, NotFound
from common.protocol.access_audit import STORED_VALUES_HEADER
from common.reasons import ERROR_CODE_HEADER
from common.version import VERSION
from worker.builder.builder import LocalImageBuilder
from worker.host import host
from worker.membership.manager_api import LocalManagerClient


class ComposeTextRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a compose file entered in the dashboard. `name` is the stack name.

    `deployed` lists the stack's existing secrets and configs, such as "secrets.key". They keep their data unless the text provides it.
    `revision` is the one that the text was made from, which supplies the values and env files of its checkout.
    """

    name: str
    text: str
    deployed: list[str] = []
    revision: int = 0


def routes(builder: LocalImageBuilder, manager: LocalManagerClient) -> list[web.RouteDef]:
    return [
        web.get("/dashboard/session", get_dashboard_session),
        web.post("/dashboard/project", partial(_parse_project, builder, manager)),
    ]


async def get_dashboard_session(_: web.Request) -> web.Response:
    user = caller.current_caller()
    profile = {
        "name": user.name,
        "role": user.role,
        "stacks": user.stacks,
        "previewGroups": user.preview_groups,
        "allowed": route_policy.allowed_api_routes(user.role),
    }
    return http.json_response({"user": profile, "server": host.hostname(), "version": VERSION})


async def _fetch_current_variables(manager: LocalManagerClient, path: str) -> Any:
    """Raise Unavailable if the manager does not respond, because the project would then lose its stored values."""
    if not manager.has_local_manager:  # before the node's first deploy
        return {}
    try:
        return msgspec.json.decode(await manager.call("GET", path, files="1"))
    except (Forbidden, InvalidArgument, NotFound):  # the deploy reports these
        return {}


async def _parse_project(builder: LocalImageBuilder, manager: LocalManagerClient, request: web.Request) -> web.Response:
    from common.composefile.document import InvalidFile
    from worker.api.projects.compose_file import load_compose_text

    file = await http.read_json(request, ComposeTextRequest)
    path = f"/shoal/v1/cluster/stacks/{quote(file.name, safe='')}/variables/values"
    if file.revision:
        stored = msgspec.json.decode(await manager.call("GET", path, files="1", revision=str(file.revision)))
    else:
        stored = await _fetch_current_variables(manager, path)
    try:
        async with http.interrupt_on_disconnect(request):
            deployment = await load_compose_text(builder, file.name, file.text, file.deployed, stored)
    except InvalidFile as error:
        problems = [problem._asdict() for problem in error.problems]
        response = http.json_response({"message": error.message, "problems": problems}, error.status)
        response.headers[ERROR_CODE_HEADER] = error.code
        return response
    deployment = replace(deployment, author=caller.current_caller().name)
    # The dashboard of 0.8.0 requires the revision.
    response = http.json_response({"deployment": deployment, "revision": file.revision})
    if stored.get("Values") or file.revision:
        response.headers[STORED_VALUES_HEADER] = file.name
    return response
