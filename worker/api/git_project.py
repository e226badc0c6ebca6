"""Serves `POST /shoal/v1/repository`, which loads the compose project in a Git repository for this node's manager."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from common.api import http
from common.protocol.gitops_api import REPOSITORY_PATH, FetchProjectRequest
from worker.builder.builder import LocalBuilder
from worker.images.distribution.distribution import Distribution


def routes(distribution: Distribution, builder: LocalBuilder) -> list[web.RouteDef]:
    return [web.post(REPOSITORY_PATH, partial(_load_project, distribution, builder))]


async def _load_project(distribution: Distribution, builder: LocalBuilder, request: web.Request) -> web.Response:
    from worker.api.projects.repository import fetch_deployment

    body = await http.read_json(request, FetchProjectRequest)
    async with http.while_connected(request):
        return http.json_response(await fetch_deployment(distribution, builder, body))
