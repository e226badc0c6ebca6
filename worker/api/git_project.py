"""Serves `POST /shoal/v1/repository`, which loads the compose project in a Git repository for this node's manager."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from common.api import http
from common.protocol.gitops_api import REPOSITORY_PATH, FetchGitProjectRequest
from worker.builder.builder import LocalImageBuilder
from worker.images.distribution.distribution import RegistryOperations


def routes(distribution: RegistryOperations, builder: LocalImageBuilder) -> list[web.RouteDef]:
    return [web.post(REPOSITORY_PATH, partial(_load_project, distribution, builder))]


async def _load_project(
    distribution: RegistryOperations, builder: LocalImageBuilder, request: web.Request
) -> web.Response:
    from worker.api.projects.repository import fetch_git_deployment

    body = await http.read_json(request, FetchGitProjectRequest)
    async with http.interrupt_on_disconnect(request):
        return http.json_response(await fetch_git_deployment(distribution, builder, body))
