"""Endpoints that request a poll of a followed repository, and return the builds of its commits."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_timestamp_json, struct_json, timestamp_json
from common.auth import caller
from common.container_output import omit_container_output
from common.errors import Forbidden, NotFound
from common.model import Stack
from common.model.feature_gates import STACK_BUILDS, STRICT_STACKS
from common.model.stack import StackBuild
from common.reasons import ErrorCode
from common.responses.builds import BuildJson, BuildListJson, BuildLogJson, SyncRequestedJson
from common.responses.stacks import SourceJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH
from manager.stacks.gitops.build_log import BuildLog
from manager.stacks.gitops.builds import confirm_commit, find_blocked_commit
from manager.stacks.gitops.gitops import has_corrected_inputs, require_followed_stack
from manager.stacks.history.deploy_history import deploy_of_build
from manager.stacks.revisions import find_stack
from manager.state.access.commit_inputs import approve_variables
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import check_stack_access
from manager.validation.version_skew import check_managers_support


class StackBuildsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/{{name}}/sync", self.request_sync),
            web.get(f"{PATH}/{{name}}/builds", self.list_builds),
            web.get(f"{PATH}/{{name}}/builds/{{id}}", self.inspect_build),
        ]

    async def request_sync(self, request: web.Request) -> web.Response:
        """Have the leader poll now. It has done so when the list's `SyncsServed` reaches the returned `Request`.

        With `force` or corrected inputs, a commit that is already deployed is deployed again. With `approve`, an admin accepts
        the changes that deploy users have made so far. With `yes`, the commit that is blocked now is built again, and no check stops it.
        """
        name = request.match_info["name"]
        check_stack_access(name, caller.current_caller())
        force = http.query_bool(request, "force")
        approve = http.query_bool(request, "approve")
        yes = http.query_bool(request, "yes")
        if approve and caller.current_caller().role != caller.ADMIN:
            raise Forbidden(f"only an admin can approve the changes to stack {name}", ("stack", name))

        def build(view: StoreView) -> tuple[Sequence[Change], SyncRequestedJson]:
            check_managers_support(view, STACK_BUILDS, "`stack sync`")
            stack = require_followed_stack(view, name)
            if force or has_corrected_inputs(view, stack):
                stack = replace(stack, commit="")
            stack = replace(stack, sync_requests=stack.sync_requests + 1)
            variables: list[Change] = []
            if approve:
                stack = replace(stack, unapproved_user="")
                variables = approve_variables(view, stack)
            response: SyncRequestedJson = {"Request": stack.sync_requests}
            if yes:
                stack, response["ConfirmedCommit"] = _confirm_blocked_commit(view, stack)
            return [PutObject(stack), *variables], response

        return http.json_response(await self._context.transact(build))

    async def list_builds(self, request: web.Request) -> web.Response:
        """Return the retained builds, oldest first, and the state of the polling."""
        stack = self._require_stack(request)
        response: BuildListJson = {
            "Builds": [_build_json(stack, build) for build in stack.builds],
            "Following": stack.follow is not None,
            "Commit": stack.commit,
            "PollError": stack.sync_error,
            "SyncsServed": stack.syncs_served,
        }
        return http.json_response(response)

    async def inspect_build(self, request: web.Request) -> web.Response:
        """Return a build with its `Log`. To get only what is new, pass an earlier response's `LogSize` as `offset`."""
        stack = self._require_stack(request)
        number = request.match_info["id"]
        builds = {str(build.number): build for build in stack.builds}
        if number not in builds:
            raise NotFound(f"stack {stack.spec.name} has no build {number} (available: {', '.join(builds) or 'none'})")

        offset = max(http.query_int(request, "offset") or 0, 0)
        log = BuildLog(self._context.vault, stack.id, builds[number])
        response: BuildLogJson = {**_build_json(stack, builds[number]), "Log": log.read(offset)}
        return http.json_response(response)

    def _require_stack(self, request: web.Request) -> Stack:
        name = request.match_info["name"]
        stack = find_stack(self._context.view, name)
        if stack is None:
            raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)
        return stack


def _confirm_blocked_commit(view: StoreView, stack: Stack) -> tuple[Stack, str]:
    """Return the changed stack and the commit, or "" if none is blocked. Raises Conflict."""
    check_managers_support(view, STRICT_STACKS, "`stack sync --yes`")
    commit = find_blocked_commit(stack)
    if not commit:
        return stack, ""
    return confirm_commit(stack, commit, view.now), commit


def _build_json(stack: Stack, build: StackBuild) -> BuildJson:
    """`Status` stays "deployed" whatever the `Outcome`, because clients wait for that before they watch the revision."""
    deploy = deploy_of_build(stack, build)
    return {
        "Number": build.number,
        "Source": struct_json(build.source, SourceJson),
        "Status": build.status,
        "Outcome": deploy.status,
        "Error": omit_container_output(deploy.revision.error) if deploy.revision else build.error,
        "Revision": build.revision,
        "Attempts": build.attempts,
        "QueuedAt": timestamp_json(build.queued_at),
        "StartedAt": optional_timestamp_json(build.started_at),
        "FinishedAt": optional_timestamp_json(build.finished_at),
        "RetryAt": optional_timestamp_json(build.retry_at),
        "LogSize": build.log_size,
    }
