"""Runs an attempt of a followed stack's build on the leader, or on a manager of another platform if its steps need one.

Only the build can tell that, because cross-compilation and emulation work anywhere. The attempt's ID fences every manager alike.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

import aiohttp
import msgspec
from aiohttp import web

from common.api import http
from common.errors import ShoalError, Unavailable
from common.identity.client import ManagerClient, RequestTimeout, read_or_raise, request_body_kwargs
from common.model import Node
from common.net.error_messages import describe_request_error
from common.protocol.gitops_api import REPOSITORY_DEPLOY_PATH, BuildEvent, DeployCommitRequest
from manager.context import Context
from manager.local_daemon import LocalDaemonClient, deploy_commit_timeout
from manager.state.constraints import format_platform
from manager.state.lookup import node_name
from manager.store.raft.membership import ConsensusMember

MAX_HANDOVERS = 3  # per attempt; with images for several platforms, each manager continues from the build cache

Report = Callable[[BuildEvent], None]


class CommitBuilds:
    def __init__(self, context: Context, daemon: LocalDaemonClient, client: ManagerClient) -> None:
        self._context = context
        self._daemon = daemon
        self._client = client

    def routes(self) -> list[web.RouteDef]:
        return [web.post(REPOSITORY_DEPLOY_PATH, self._serve_leader)]

    async def deploy_commit(self, request: DeployCommitRequest, report: Report) -> None:
        """Run one attempt. Cancellation stops it. Raises the local daemon's errors."""
        failures: list[BuildEvent] = []

        def receive(event: BuildEvent) -> None:
            if event.needed_platform:
                failures.append(event)
            else:
                report(event)

        await self._daemon.deploy_commit(request, receive)
        for _ in range(MAX_HANDOVERS):
            if not failures or not await self._hand_over(request, failures[0].needed_platform, receive):
                break
            del failures[0]

        if failures:
            report(failures[-1])

    async def _hand_over(self, request: DeployCommitRequest, platform: str, report: Report) -> bool:
        """Return whether a manager of the platform has run the attempt, with any result."""
        for member, node in list(self._find_managers(platform)):
            report(BuildEvent(log=f"A step needs {platform}, so the build continues on {node_name(node)}\n"))
            try:
                if member.id == self._context.node_id:
                    await self._daemon.deploy_commit(request, report)
                else:
                    await self._deploy_remotely(member.address, request, report)
            except ShoalError as error:
                report(BuildEvent(log=f"Manager {node_name(node)} cannot run the build: {error.message}\n"))
            else:
                return True
        return False

    def _find_managers(self, platform: str) -> Iterator[tuple[ConsensusMember, Node]]:
        view = self._context.store.view()
        for member in self._context.group.members():
            node = view.get(Node, member.id)
            if node and member.reachable and format_platform(node.description.platform) == platform:
                yield member, node

    async def _deploy_remotely(self, address: str, request: DeployCommitRequest, report: Report) -> None:
        limit = RequestTimeout(deploy_commit_timeout(request))
        body = request_body_kwargs(request)
        try:
            async with self._client.request("POST", address, REPOSITORY_DEPLOY_PATH, limit, **body) as response:
                if not response.ok:
                    await read_or_raise(response)
                async for line in response.content:
                    report(msgspec.json.decode(line, type=BuildEvent))
        except (aiohttp.ClientError, OSError) as error:
            raise Unavailable(f"the connection failed: {describe_request_error(error)}") from None

    async def _serve_leader(self, request: web.Request) -> web.StreamResponse:
        body = await http.read_json(request, DeployCommitRequest)
        await self._context.store.barrier()  # the deploy needs the attempt's record
        response = http.create_stream_response(request, headers={"Content-Type": "application/json"})
        await response.prepare(request)

        async def send(event: BuildEvent) -> None:
            await response.write(msgspec.json.encode(event) + b"\n")

        try:
            await self._daemon.stream_commit_deploy(body, send)
        except ShoalError as error:
            with suppress(ConnectionError):  # the leader has canceled the attempt
                await send(BuildEvent(error=error.message))
        return response
