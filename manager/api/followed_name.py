"""Serves the endpoint that names the stack of a repository, for which the local daemon has to fetch it."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from common.api import http
from common.auth.caller import DEPLOY, Caller
from common.compose.names import check_stack_name
from common.errors import InvalidArgument
from common.ids import random_object_id
from common.model import GitOpsSource, Stack, StackSpec
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest
from manager.api.base import Endpoints
from manager.api.stacks import PATH
from manager.context import Context
from manager.local_daemon import LocalDaemonClient
from manager.stacks.followed_name import choose_followed_name
from manager.stacks.gitops import create_poll_request, validate_gitops_settings


class FollowedNameApi(Endpoints):
    def __init__(self, context: Context, daemon: LocalDaemonClient) -> None:
        super().__init__(context)
        self._daemon = daemon

    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/follow/name", self.find_name)]

    async def find_name(self, request: web.Request) -> web.Response:
        """Return the `Name` of the stack for a GitOpsSource. The path holds the name of the repository."""
        default = check_stack_name(request.match_info["name"])
        source = validate_gitops_settings(await http.read_json(request, GitOpsSource))
        await self._context.store.barrier()
        read_name = partial(self._read_project_name, default)
        async with http.interrupt_on_disconnect(request):
            name = await choose_followed_name(self._context.view, default, source, read_name)
        return http.json_response({"Name": name})

    async def _read_project_name(self, default: str, source: GitOpsSource) -> str:
        stack = Stack(id="", spec=StackSpec(name=default), follow=source)
        request = DeployCommitRequest(
            repository=create_poll_request(self._context.view, stack, self._context.vault),
            attempt=random_object_id(),
            caller=Caller(default, DEPLOY),  # it has access to no stack
            finds_name=True,
        )
        events: list[BuildEvent] = []
        await self._daemon.deploy_commit(request, events.append)
        for event in events:
            if event.project_name:
                return event.project_name
        cause = " ".join(event.error for event in events if event.error)
        raise InvalidArgument(f"cannot read the project's name: {cause}\nCorrect that, or name the stack with -p.")
