"""Serves the endpoint that finds the stack name and the compose files of a repository, for which the local daemon has to fetch it."""

from __future__ import annotations

from functools import partial

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth.caller import DEPLOY, Caller
from common.compose.names import check_stack_name
from common.errors import InvalidArgument
from common.ids import random_object_id
from common.model import SECOND, GitOpsSource, Stack, StackSpec
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest
from common.responses.stacks import FollowedFilesJson, FollowedNameJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH
from manager.context import Context
from manager.local_daemon import LocalDaemonClient
from manager.stacks.gitops.followed_name import choose_followed_name
from manager.stacks.gitops.gitops import create_poll_request, validate_gitops_settings

FILE_LOOKUP_TIMEOUT = 60 * SECOND


class FollowedNameApi(Endpoints):
    def __init__(self, context: Context, daemon: LocalDaemonClient) -> None:
        super().__init__(context)
        self._daemon = daemon

    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/follow/name", self.find_name)]

    async def find_name(self, request: web.Request) -> web.Response:
        """Return the `Name` of the stack for a GitOpsSource. The path holds the name of the repository.

        With `files=1`, it holds the name of the stack, and the response has the `Files` and any `NewOverrideFile` instead.
        """
        default = check_stack_name(request.match_info["name"])
        source = validate_gitops_settings(await http.read_json(request, GitOpsSource))
        await self._context.store.barrier()
        read_name = partial(self._read_project_name, default)
        async with http.interrupt_on_disconnect(request):
            if http.query_bool(request, "files"):
                found = await self._read_files(default, source)
                files: FollowedFilesJson = {"Files": found.files, "NewOverrideFile": found.new_override_file}
                return http.json_response(files)
            name = await choose_followed_name(self._context.view, default, source, read_name)
        response: FollowedNameJson = {"Name": name}
        return http.json_response(response)

    async def _read_project_name(self, default: str, source: GitOpsSource) -> str:
        events = await self._read_checkout(default, source, finds_files=False)
        for event in events:
            if event.project_name:
                return event.project_name
        cause = _join_errors(events)
        raise InvalidArgument(f"cannot read the project's name: {cause}\nCorrect that, or name the stack with -p.")

    async def _read_files(self, stack: str, source: GitOpsSource) -> BuildEvent:
        source = replace(source, timeout=min(source.timeout, FILE_LOOKUP_TIMEOUT))
        events = await self._read_checkout(stack, source, finds_files=True)
        for event in events:
            if event.files:
                return event
        raise InvalidArgument(_join_errors(events))

    async def _read_checkout(self, name: str, source: GitOpsSource, *, finds_files: bool) -> list[BuildEvent]:
        view = self._context.view
        known_hosts = "".join(each.known_hosts for each in view.find(Stack, "name", name))
        stack = Stack(id="", spec=StackSpec(name=name), follow=source, known_hosts=known_hosts)
        request = DeployCommitRequest(
            repository=create_poll_request(view, stack, self._context.vault),
            attempt=random_object_id(),
            caller=Caller(name, DEPLOY, (name,) if finds_files else ()),  # only the files depend on the stack
            finds_name=True,
            finds_files=finds_files,
        )
        events: list[BuildEvent] = []
        await self._daemon.deploy_commit(request, events.append)
        return events


def _join_errors(events: list[BuildEvent]) -> str:
    return " ".join(event.error for event in events if event.error)
