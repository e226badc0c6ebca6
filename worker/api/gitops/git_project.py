"""Serves `/shoal/v1/repository`, which polls and deploys followed Git repositories for this node's manager."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

from aiohttp import web

from common.api import http
from common.protocol.gitops_api import (
    REPOSITORY_DEPLOY_PATH,
    REPOSITORY_PATH,
    DeployCommitRequest,
    PollRepositoryRequest,
)
from worker.api.gitops.sandbox_socket import SandboxSocket
from worker.builder.builder import LocalImageBuilder


def routes(builder: LocalImageBuilder, socket: SandboxSocket) -> list[web.RouteDef]:
    turn = asyncio.Lock()  # the manager requests the next build while a canceled one is still stopping

    async def poll(request: web.Request) -> web.Response:
        from worker.api.projects.repository import poll_repository

        body = await http.read_json(request, PollRepositoryRequest)
        async with http.interrupt_on_disconnect(request), builder.workspace() as directory:
            return http.json_response(await poll_repository(body, directory))

    async def deploy(request: web.Request) -> web.StreamResponse:
        from worker.api.gitops.commit_deploy import CommitDeploy

        body = await http.read_json(request, DeployCommitRequest)
        response = http.create_stream_response(request, headers={"Content-Type": "application/json"})
        lock = nullcontext() if body.finds_name else turn
        async with http.interrupt_on_disconnect(request), lock, builder.workspace() as directory:
            await response.prepare(request)
            await CommitDeploy(builder, socket, body, directory, response.write).run()
        return response

    return [web.post(REPOSITORY_PATH, poll), web.post(REPOSITORY_DEPLOY_PATH, deploy)]
