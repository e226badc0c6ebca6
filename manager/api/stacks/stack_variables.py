"""Endpoints for the stored variables of a stack. This is an extension to the Docker API."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from aiohttp import web

from common.api import http
from common.api.response_values import timestamp_json
from common.auth import caller
from common.compose.names import check_stack_name
from common.compose.variables import plain_key, project_variables, split_variable_key, variable_key
from common.errors import Conflict, NotFound, Unavailable, errors_of_field
from common.model import Service, Stack, StackVariables
from common.model.variables import EnvFileUpload, StoredVariable, VariablesUpdate
from common.protocol.access_audit import STORED_VALUES_HEADER
from common.protocol.editable_revision import EditableRevision
from common.responses.variables import EnvImportJson, UndeployedVariablesJson, VariableJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH as STACKS_PATH
from manager.api.stacks.stacks import revision_author
from manager.stacks.deploys.apply_variables import find_unapplied_variables
from manager.stacks.deploys.deployed_variables import describe_stored_variables
from manager.stacks.revisions import find_stack, get_stack_revision, unseal_templates
from manager.stacks.variables.editable_revision import describe_editable_revision
from manager.stacks.variables.env_upload import describe_import, find_deployed_env_files, parse_upload
from manager.stacks.variables.unused_variables import find_unused_in_stack
from manager.stacks.variables.variables import (
    find_stack_variables,
    read_variable_set,
    store_variable_set,
    update_variables,
)
from manager.state.previews.previews import find_group_of_stack, find_preview, find_preview_group
from manager.store.base import Change, StoreView
from manager.validation.confinement import check_stack_access

PATH = f"{STACKS_PATH}/{{name}}/variables"
UNDEPLOYED_PATH = "/shoal/v1/cluster/undeployed-variables"


class StackVariablesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(UNDEPLOYED_PATH, self.list_undeployed),
            web.get(PATH, self.list_names),
            web.get(f"{PATH}/values", self.read_values),
            web.post(PATH, self.update),
            web.post(f"{PATH}/import", self.import_file),
        ]

    async def list_undeployed(self, _: web.Request) -> web.Response:
        """List the stacks that exist only as stored variables, because they were removed or are not deployed yet."""
        view = self._context.view
        listed: list[UndeployedVariablesJson] = []
        for record in sorted(view.all(StackVariables), key=lambda record: record.spec.name):
            name = record.spec.name
            if record.variables and not _are_variables_in_use(view, name):
                listed.append({"Stack": name, "Count": len(record.variables)})
        return http.json_response(listed)

    async def list_names(self, request: web.Request) -> web.Response:
        stack = accessible_stack(request)
        view = self._context.view
        record = find_stack_variables(view, stack)
        group = find_group_of_stack(view, stack)
        if record is None and group is None:
            return http.json_response([])

        unapplied = {*map(plain_key, find_unapplied_variables(view, stack, self._context.vault))}
        listed: dict[str, VariableJson] = {}
        if group and (shared := find_stack_variables(view, group.spec.name)):
            for variable in shared.variables:
                listed[plain_key(variable.key)] = {
                    **_variable_json(variable, unapplied),
                    "InheritedFrom": group.spec.name,
                }
        for variable in record.variables if record else ():
            listed[plain_key(variable.key)] = _variable_json(variable, unapplied)
        return http.json_response([*listed.values()])

    async def read_values(self, request: web.Request) -> web.Response:
        """Return the project variables by name, or with `files=1` a StoredVariables. A deploy needs them to load its files."""
        stack = accessible_stack(request)
        with suppress(Unavailable):  # the deploy that follows reports a lost quorum
            await self._context.store.barrier()
        stored = describe_stored_variables(self._context.view, stack, self._context.vault)
        if http.query_bool(request, "unused"):
            stored = stored._replace(unused=find_unused_in_stack(self._context.view, stack, self._context.vault))
        body: Mapping[str, object] = (
            stored.to_json() if http.query_bool(request, "files") else project_variables(stored.values)
        )
        if number := http.query_int(request, "revision"):
            body = {**stored.to_json(), "Editable": await self._describe_revision(stack, number)}
        response = http.json_response(body)
        response.headers["Cache-Control"] = "no-store"
        if stored.values or number:
            response.headers[STORED_VALUES_HEADER] = stack
        return response

    async def _describe_revision(self, name: str, number: int) -> EditableRevision:
        stack = find_stack(self._context.view, name)
        if stack is None:
            raise NotFound(f"stack {name} has no revisions: deploy it from its compose file", ("stack", name))
        revision = get_stack_revision(stack, number)
        templates = unseal_templates(stack, revision, self._context.vault)
        return await asyncio.to_thread(describe_editable_revision, revision, templates)

    async def update(self, request: web.Request) -> web.Response:
        """Set and unset variables in one transaction, without changing any service.

        With `create`, none may exist yet. With `undeployed`, the stack must still exist only as stored variables.
        """
        stack = accessible_stack(request)
        is_creation = http.query_bool(request, "create")
        must_be_undeployed = http.query_bool(request, "undeployed")
        update = await http.read_json(request, VariablesUpdate)
        vault = self._context.vault

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if must_be_undeployed and _are_variables_in_use(view, stack):
                raise Conflict(f"stack {stack} has been deployed in the meantime, so its variables are kept")
            stored = read_variable_set(view, stack, vault)
            if is_creation:
                _check_names_are_new(stack, stored.values, update.values)
            variables = update_variables(stack, stored, update)
            return store_variable_set(view, stack, variables, vault, revision_author(update.author)), None

        return await self._commit_and_respond(build)

    async def import_file(self, request: web.Request) -> web.Response:
        """Store an env file like `shoal env import`, unless the request is a `dry-run`, and name the variables that change."""
        stack = accessible_stack(request)
        is_dry_run = http.query_bool(request, "dry-run")
        refuses_duplicates = http.query_bool(request, "unique")
        upload = await http.read_json(request, EnvFileUpload)
        vault = self._context.vault

        await self._context.store.barrier()
        stored = describe_stored_variables(self._context.view, stack, vault)
        deployed = find_deployed_env_files(self._context.view, stack, vault)
        parsed = await asyncio.to_thread(parse_upload, upload, stored, deployed, refuses_duplicates=refuses_duplicates)

        def build(view: StoreView) -> tuple[Sequence[Change], EnvImportJson]:
            before = read_variable_set(view, stack, vault)
            with errors_of_field("Content"):
                after = update_variables(stack, before, parsed.update)
                changes = store_variable_set(view, stack, after, vault, revision_author(upload.author))
            return changes, describe_import(parsed, before, after)

        if is_dry_run:
            _, result = build(self._context.view)
        else:
            result = await self._context.transact(build)
        return http.json_response(result)


def accessible_stack(request: web.Request) -> str:
    stack = check_stack_name(request.match_info["name"])
    check_stack_access(stack, caller.current_caller())
    return stack


def _are_variables_in_use(view: StoreView, name: str) -> bool:
    is_deployed = view.find(Stack, "name", name) or view.size(Service, "stack", name)
    return bool(is_deployed or find_preview(view, name) or find_preview_group(view, name))


def _check_names_are_new(stack: str, stored: Collection[str], names: Collection[str]) -> None:
    """A name without a file also means the variables of that name in env files, which an update would replace."""
    taken = {*map(plain_key, stored), *(split_variable_key(key)[1] for key in stored)}
    for name in names:
        if plain_key(name) in taken:
            raise Conflict(
                f"stack {stack} already has a variable {name}: change that one, or use another name", field="Name"
            )


def _variable_json(variable: StoredVariable, unapplied: Collection[str]) -> VariableJson:
    key = variable_key(variable.file, variable.name)
    file, name = split_variable_key(key)
    return {
        "Name": name,
        "File": file,
        "By": variable.author,
        "At": timestamp_json(variable.at),
        "Unapplied": plain_key(key) in unapplied,
    }
