"""Serves `POST /shoal/v1/repository`, which loads the compose project in a Git repository for this node's manager."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.protocol.gitops_api import REPOSITORY_PATH, FetchGitProjectRequest
from worker.api.projects.files import ProjectFileStore
from worker.api.tunnel.pool import NodeTunnelPool
from worker.builder.builder import LocalImageBuilder
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore
from worker.membership.manager_api import LocalManagerClient


def routes(
    distribution: RegistryOperations,
    builder: LocalImageBuilder,
    images: LocalImageStore,
    manager: LocalManagerClient,
    pool: NodeTunnelPool,
    files: ProjectFileStore,
) -> list[web.RouteDef]:
    async def load_project(request: web.Request) -> web.Response:
        from worker.api.projects.cluster_images import ClusterImageLookup
        from worker.api.projects.repository import fetch_git_deployment

        body = await http.read_json(request, FetchGitProjectRequest)
        lookup = ClusterImageLookup(body.stack, images, manager, pool)
        async with http.interrupt_on_disconnect(request):
            return http.json_response(await fetch_git_deployment(distribution, builder, body, lookup, files))

    return [web.post(REPOSITORY_PATH, load_project)]
