"""Serves the endpoint with which the dashboard stores a stack's settings and follows its repository, in one transaction."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import msgspec
from aiohttp import web

from common.api import http
from common.compose.names import check_stack_name
from common.compose.variables import StoredVariables, with_imported_file
from common.errors import InvalidArgument, ShoalError
from common.model.variables import EnvFileUpload, VariablesUpdate
from common.responses.stacks import EnvFilesJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH, revision_author
from manager.stacks.deploys.deployed_variables import describe_stored_variables
from manager.stacks.gitops.gitops import enable_gitops_sync
from manager.stacks.gitops.settings_update import FollowUpdate, check_settings_unchanged
from manager.stacks.strict import set_stack_strict
from manager.stacks.variables.env_upload import DeployedEnvFiles, parse_upload
from manager.stacks.variables.variables import read_variable_set, store_variable_set, update_variables
from manager.state.overlay_view import view_after_changes
from manager.store.base import Change, StoreView

MAX_ENV_FILES = 50


class ConnectRequest(FollowUpdate, frozen=True, kw_only=True):
    """Holds the body of POST …/follow/connect. Each env file can refer to the earlier ones, and `values` override them."""

    env_files: list[EnvFileUpload] = []
    values: dict[str, str] = msgspec.field(name="Set", default_factory=dict)
    strict: bool = True
    author: str = msgspec.field(name="By", default="")


class ConnectApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/follow/connect", self.connect)]

    async def connect(self, request: web.Request) -> web.Response:
        """Do the work of `env import`, `env set`, `stack strict` and `stack follow`. A `dry-run` only reads the env files."""
        name = check_stack_name(request.match_info["name"])
        body = await http.read_json(request, ConnectRequest)
        is_dry_run = http.query_bool(request, "dry-run")

        await self._context.store.barrier()
        stored = describe_stored_variables(self._context.view, name, self._context.vault)
        imports = await asyncio.to_thread(_parse_env_files, body.env_files, stored)
        if is_dry_run:
            files: EnvFilesJson = {"Values": {update.file or "": update.values for update in imports}}
            return http.json_response(files)
        return await self._commit_and_respond(lambda view: (self._plan(view, name, body, imports), None))

    def _plan(
        self, view: StoreView, name: str, body: ConnectRequest, imports: Sequence[VariablesUpdate]
    ) -> list[Change]:
        vault = self._context.vault
        check_settings_unchanged(view, name, body.expected)
        source = body.settings.apply_to(body.expected)
        follow = enable_gitops_sync(view, name, source, vault, login=body.settings.login)

        variables = read_variable_set(view, name, vault)
        for index, update in enumerate(imports):
            with _errors_of_env_file(index):
                variables = update_variables(name, variables, update)
        variables = update_variables(name, variables, VariablesUpdate(values=body.values))
        stored = store_variable_set(view, name, variables, vault, revision_author(body.author))
        strict = set_stack_strict(view_after_changes(view, stored), name, is_strict=body.strict)

        # The strict setting is in the record of the variables, which a transaction can write only once.
        last_changes = {change.object.id: change for change in (*stored, *strict)}
        return [*last_changes.values(), *follow]


def _parse_env_files(uploads: Sequence[EnvFileUpload], stored: StoredVariables) -> list[VariablesUpdate]:
    if len(uploads) > MAX_ENV_FILES:
        raise InvalidArgument(f"a request can have at most {MAX_ENV_FILES} env files: import the others beforehand")
    updates = []
    for index, upload in enumerate(uploads):
        with _errors_of_env_file(index):
            update = parse_upload(upload, stored, DeployedEnvFiles()).update
        stored = stored._replace(values=with_imported_file(stored.values, update.file or "", update.values))
        updates.append(update)
    return updates


@contextmanager
def _errors_of_env_file(index: int) -> Iterator[None]:
    try:
        yield
    except ShoalError as error:
        error.field = f"EnvFiles.{index}"
        raise
