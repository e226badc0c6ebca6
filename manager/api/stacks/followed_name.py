"""Serves the endpoint that finds the stack name, compose files and variables of a repository, which the local daemon fetches."""

from __future__ import annotations

from functools import partial

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_struct_json, struct_json
from common.auth.caller import DEPLOY, Caller
from common.compose.names import check_stack_name
from common.compose.variables import check_stored_variables
from common.errors import Conflict, InvalidArgument, ShoalError, errors_of_field
from common.fs.gitsource import split_git_login
from common.ids import random_object_id
from common.model import SECOND, GitOpsSource, Stack, StackSpec
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest, PollRepositoryRequest
from common.responses.stacks import (
    ExampleVariableJson,
    FollowedFilesJson,
    FollowedNameJson,
    FollowedProjectJson,
    FoundDockerfileJson,
    GitOpsSourceJson,
    ProjectVariableJson,
)
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH
from manager.context import Context
from manager.local_daemon import LocalDaemonClient
from manager.stacks.gitops.commit_role import describe_commit_role
from manager.stacks.gitops.followed_name import (
    AmbiguousStackName,
    choose_followed_name,
    has_stack,
    is_unused_directory_name,
)
from manager.stacks.gitops.gitops import check_can_follow, create_poll_request, validate_gitops_settings
from manager.stacks.gitops.logins import find_login
from manager.stacks.gitops.settings_update import FollowUpdate, check_settings_unchanged
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView

FILE_LOOKUP_TIMEOUT = 60 * SECOND


class InspectionRequest(FollowUpdate, frozen=True, kw_only=True):
    """Asks what an update would deploy. `expected` is optional.

    `key` and `compose_files` stand in for a secret and a COMPOSE_FILE that are not stored yet, so a mistake leaves nothing behind.
    With `finds_name`, the stack is chosen as by `stack follow` without -p, and the name in the path is ignored.
    """

    key: str = ""
    compose_files: str = ""
    finds_name: bool = False


class FollowedNameApi(Endpoints):
    def __init__(self, context: Context, daemon: LocalDaemonClient) -> None:
        super().__init__(context)
        self._daemon = daemon

    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/follow/name", self.find_name)]

    async def find_name(self, request: web.Request) -> web.Response:
        """Return the `Name` of the stack for a GitOpsSource. The path holds the name of the repository.

        With `files=1`, it holds the name of the stack, and the response has the `Files` and any `NewOverrideFile` instead.
        With `variables=1`, the body is an InspectionRequest, and the response is a FollowedProjectJson.
        """
        if http.query_bool(request, "variables"):
            return await self._inspect(request)

        default = check_stack_name(request.match_info["name"])
        requested = await http.read_json(request, GitOpsSource)
        source = validate_gitops_settings(requested)
        login = split_git_login(requested.url).name
        await self._context.store.barrier()
        read_name = partial(self._read_project_name, default, login=login)
        async with http.interrupt_on_disconnect(request):
            if http.query_bool(request, "files"):
                found = await self._read_files(default, source, login)
                files: FollowedFilesJson = {"Files": found.files, "NewOverrideFile": found.new_override_file}
                return http.json_response(files)
            name = await choose_followed_name(self._context.view, default, source, read_name)
        response: FollowedNameJson = {"Name": name}
        return http.json_response(response)

    async def _inspect(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, InspectionRequest)
        with errors_of_field("ComposeFiles"):
            check_stored_variables({"COMPOSE_FILE": body.compose_files})
        await self._context.store.barrier()

        async with http.interrupt_on_disconnect(request):
            with errors_of_field("Name"):
                name = await self._choose_name(body) if body.finds_name else request.match_info["name"]
                check_stack_name(name)
            return http.json_response(await self._describe_project(name, body))

    async def _choose_name(self, body: InspectionRequest) -> str:
        from common.composefile.load import derive_project_name  # most managers never need the compose loader

        source = body.settings.apply_to(None)
        default = check_stack_name(derive_project_name(source.url))
        read_name = partial(self._suggest_name, default, inspection=body)
        try:
            return await choose_followed_name(self._context.view, default, source, read_name)
        except AmbiguousStackName as error:
            raise Conflict(f"{error.cause}: enter {', '.join(error.choices)} or a new name") from None

    async def _suggest_name(self, default: str, source: GitOpsSource, inspection: InspectionRequest) -> str:
        """Return the project's name for the form. Unlike the command, it prefers `default` to a name such as "docker"."""
        events = await self._look_up_name(default, source, inspection.settings.login, inspection)
        if _find_error_field(events):  # no compose file is selected, which the description of the project reports
            return default
        name = "".join(event.project_name for event in events)
        if not name:
            cause = _join_errors(events)
            raise InvalidArgument(f"cannot read the project's name: {cause}\nCorrect that, or enter a stack name.")
        is_generic = is_unused_directory_name(self._context.view, name, f"{source.path}:{inspection.compose_files}")
        return default if is_generic else name

    async def _describe_project(self, name: str, body: InspectionRequest) -> FollowedProjectJson:
        view = self._context.view
        if body.expected:
            check_settings_unchanged(view, name, body.expected)
        stack = find_stack(view, name) or Stack(id="", spec=StackSpec(name=name))
        source = body.settings.apply_to(stack.follow)
        if body.key:
            source = replace(source, secret="")
        _check_form_settings(view, name, source)

        events = await self._read_checkout(name, source, body.settings.login, finds_files=True, inspection=body)
        view = self._context.view
        dockerfile = next((event.dockerfile for event in events if event.dockerfile), None)
        return {
            "Name": name,
            "Exists": has_stack(view, name),
            "Current": optional_struct_json(stack.follow, GitOpsSourceJson),
            "Settings": struct_json(source, GitOpsSourceJson),
            "CommitRole": describe_commit_role(view, replace(stack, follow=source)),
            "LastBuild": stack.latest_build.number if stack.latest_build else 0,
            "Files": [file for event in events for file in event.files],
            "NewOverrideFile": "".join(event.new_override_file for event in events),
            "Variables": [struct_json(event.variable, ProjectVariableJson) for event in events if event.variable],
            "MissingEnvFiles": [event.missing_env_file for event in events if event.missing_env_file],
            "ProjectError": _join_errors(events),
            "ProjectErrorField": _find_error_field(events),
            "RawEnvFiles": [event.raw_env_file for event in events if event.raw_env_file],
            "Examples": [struct_json(event.example, ExampleVariableJson) for event in events if event.example],
            "FoundComposeFiles": [event.found_compose_file for event in events if event.found_compose_file],
            "Dockerfile": optional_struct_json(dockerfile, FoundDockerfileJson),
        }

    async def _look_up_name(
        self, default: str, source: GitOpsSource, login: str, inspection: InspectionRequest | None = None
    ) -> list[BuildEvent]:
        followers = (
            stack for stack in self._context.view.all(Stack) if stack.follow and stack.follow.url == source.url
        )
        login = login or find_login(followers, source.url, self._context.vault)
        return await self._read_checkout(default, source, login, finds_files=False, inspection=inspection)

    async def _read_project_name(self, default: str, source: GitOpsSource, login: str) -> str:
        events = await self._look_up_name(default, source, login)
        for event in events:
            if event.project_name:
                return event.project_name
        cause = _join_errors(events)
        raise InvalidArgument(
            f"cannot read the project's name: {cause}\nCorrect that, or name the stack with -p.", field="Path"
        )

    async def _read_files(self, stack: str, source: GitOpsSource, login: str) -> BuildEvent:
        source = replace(source, timeout=min(source.timeout, FILE_LOOKUP_TIMEOUT))
        events = await self._read_checkout(stack, source, login, finds_files=True)
        for event in events:
            if event.files:
                return event
        raise InvalidArgument(_join_errors(events))

    async def _read_checkout(
        self,
        name: str,
        source: GitOpsSource,
        login: str,
        *,
        finds_files: bool,
        inspection: InspectionRequest | None = None,
    ) -> list[BuildEvent]:
        view = self._context.view
        known_hosts = "".join(each.known_hosts for each in view.find(Stack, "name", name))
        if inspection and inspection.key:
            source = replace(source, secret="")
            repository = PollRepositoryRequest(
                stack=name, follow=source, key=inspection.key.encode(), known_hosts=known_hosts
            )
        else:
            stack = Stack(id="", spec=StackSpec(name=name), follow=source, known_hosts=known_hosts)
            repository = create_poll_request(view, stack, self._context.vault)

        login = login or find_login(view.find(Stack, "name", name), source.url, self._context.vault)
        request = DeployCommitRequest(
            repository=replace(repository, login=login),
            attempt=random_object_id(),
            caller=Caller(name, DEPLOY, (name,) if finds_files else ()),  # only the files depend on the stack
            finds_name=True,
            finds_files=finds_files,
            finds_variables=inspection is not None,
            compose_files=inspection.compose_files if inspection else "",
        )
        events: list[BuildEvent] = []
        await self._daemon.deploy_commit(request, events.append)
        if inspection:
            _check_checked_out(events, has_key=bool(repository.key))
        return events


def _check_form_settings(view: StoreView, name: str, source: GitOpsSource) -> None:
    try:
        check_can_follow(view, name, source)
    except ShoalError as error:
        if error.field != "User":
            raise
        message = f"{source.user} is not a deploy user of stack {name}: add or edit that user under Users"
        raise type(error)(message, field=error.field) from None


def _check_checked_out(events: list[BuildEvent], *, has_key: bool) -> None:
    if any(event.source for event in events):
        return
    field = _find_error_field(events) or "URL"
    if field == "Key" and not has_key:  # the daemon's advice is for the command line
        raise InvalidArgument(
            "the repository requires credentials, or does not exist: provide them, or correct the URL", field=field
        )
    raise InvalidArgument(_join_errors(events), field=field)


def _find_error_field(events: list[BuildEvent]) -> str:
    return next((event.error_field for event in events if event.error_field), "")


def _join_errors(events: list[BuildEvent]) -> str:
    return " ".join(event.error for event in events if event.error)
