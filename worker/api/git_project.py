"""Serves `POST /shoal/v1/repository`, which loads the compose project in a Git repository for this node's manager."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from common.api import http
from common.protocol.gitops_api import REPOSITORY_PATH, FetchProjectRequest
from worker.host.node import Engine


def routes(engine: Engine) -> list[web.RouteDef]:
    return [web.post(REPOSITORY_PATH, partial(_load_project, engine))]


async def _load_project(engine: Engine, request: web.Request) -> web.Response:
    from worker.api.projects.repository import fetch_deployment

    body = await http.read_json(request, FetchProjectRequest)
    async with http.while_connected(request):
        return http.json_response(await fetch_deployment(engine, body))
