"""Endpoints that request a poll of a followed repository, return and cancel the builds of its commits, and approve changes."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_timestamp_json, struct_json, timestamp_json
from common.auth import caller
from common.container_output import omit_container_output
from common.errors import Forbidden, InvalidArgument, NotFound
from common.model import Stack
from common.model.stack import StackBuild
from common.reasons import ErrorCode
from common.responses.builds import BuildJson, BuildListJson, BuildLogJson, SyncRequestedJson
from common.responses.stacks import SourceJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH, revision_author
from manager.stacks.gitops.build_log import BuildLog
from manager.stacks.gitops.builds import cancel_build_for_user, confirm_commit, find_blocked_commit
from manager.stacks.gitops.gitops import forget_changed_host_key, has_corrected_inputs, require_followed_stack
from manager.stacks.gitops.review import check_review_current, describe_review
from manager.stacks.history.deploy_history import deploy_of_build
from manager.stacks.revisions import find_stack
from manager.state.access.commit_inputs import approve_variables
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import check_stack_access

MAX_USER_LENGTH = 200  # characters


class StackBuildsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/{{name}}/sync", self.request_sync),
            web.get(f"{PATH}/{{name}}/builds", self.list_builds),
            web.get(f"{PATH}/{{name}}/builds/{{id}}", self.inspect_build),
            web.post(f"{PATH}/{{name}}/builds/{{id}}/cancel", self.cancel_build),
            web.get(f"{PATH}/{{name}}/review", self.show_review),
            web.post(f"{PATH}/{{name}}/review/approve", self.approve_review),
        ]

    async def request_sync(self, request: web.Request) -> web.Response:
        """Have the leader poll now. It has done so when the list's `SyncsServed` reaches the returned `Request`.

        With `force` or corrected inputs, a commit that is already deployed is deployed again. With `approve`, an admin accepts
        the changes that deploy users have made so far. With `yes`, the commit that is blocked now is built again, and no check stops it.
        With `accept-host-key`, an admin accepts the repository's changed SSH host key.

        `POST /shoal/v1/cluster/stacks/NAME/sync`: Has the leader poll the followed repository now. `force`, `approve`,
        `accept-host-key` and `yes` are the flags of `shoal stack sync`. With `yes=1`, `ConfirmedCommit` names the
        [blocked commit](gitops.md#blocked-commits) that is let through, and is empty if there is none.
        """
        name = request.match_info["name"]
        check_stack_access(name, caller.current_caller())
        force = http.query_bool(request, "force")
        approve = http.query_bool(request, "approve")
        yes = http.query_bool(request, "yes")
        accepts_host_key = http.query_bool(request, "accept-host-key")
        if accepts_host_key and caller.current_caller().role != caller.ADMIN:
            raise Forbidden(f"only an admin can accept a new SSH host key for stack {name}", ("stack", name))
        if approve and caller.current_caller().role != caller.ADMIN:
            raise Forbidden(f"only an admin can approve the changes to stack {name}", ("stack", name))

        def build(view: StoreView) -> tuple[Sequence[Change], SyncRequestedJson]:
            stack = require_followed_stack(view, name)
            if accepts_host_key:
                stack = forget_changed_host_key(stack)
            return _request_poll(view, stack, force=force, approve=approve, yes=yes)

        return http.json_response(await self._context.transact(build))

    async def show_review(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/stacks/NAME/review`: Returns the [changes of deploy users](gitops.md#review-changes), with the
        values of the variables and a `Fingerprint`.
        """
        await self._context.store.barrier()
        view = self._context.view
        stack = require_followed_stack(view, request.match_info["name"])
        response = http.json_response(describe_review(view, stack, self._context.vault))
        response.headers["Cache-Control"] = "no-store"
        return response

    async def approve_review(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/stacks/NAME/review/approve?fingerprint=…`: Syncs with `approve`. Fails with status 409 if
        anything has changed since that review.
        """
        fingerprint = request.query.get("fingerprint")
        if not fingerprint:
            raise InvalidArgument("the parameter fingerprint is missing: pass the Fingerprint of the review")

        def build(view: StoreView) -> tuple[Sequence[Change], SyncRequestedJson]:
            stack = require_followed_stack(view, request.match_info["name"])
            check_review_current(view, stack, fingerprint)
            return _request_poll(view, stack, approve=True)

        return http.json_response(await self._context.transact(build))

    async def cancel_build(self, request: web.Request) -> web.Response:
        """Cancel an unfinished build, and return it. The leader then stops its processes. `by` names a local caller.

        `POST /shoal/v1/cluster/stacks/NAME/builds/NUMBER/cancel`: [Cancels that build](gitops.md#cancel-a-build), and returns
        it. Fails with status 409 if it has ended.
        """
        name = request.match_info["name"]
        check_stack_access(name, caller.current_caller())
        user = revision_author(request.query.get("by", "")) or caller.current_caller().name

        def build(view: StoreView) -> tuple[Sequence[Change], BuildJson]:
            stack = require_followed_stack(view, name)
            requested = _require_build(stack, request.match_info["id"])
            stack = cancel_build_for_user(stack, requested, user[:MAX_USER_LENGTH], view.now)
            return [PutObject(stack)], _build_json(stack, stack.builds[-1])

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
        """`GET /shoal/v1/cluster/stacks/NAME/builds/NUMBER?offset=BYTES`: Returns a
        [commit's build](gitops.md#builds-of-commits) with its `Log`. To get only what is new, pass an earlier response's
        `LogSize` as `offset`.
        """
        stack = self._require_stack(request)
        build = _require_build(stack, request.match_info["id"])
        offset = max(http.query_int(request, "offset") or 0, 0)
        log = BuildLog(self._context.vault, stack.id, build)
        response: BuildLogJson = {**_build_json(stack, build), "Log": log.read(offset)}
        return http.json_response(response)

    def _require_stack(self, request: web.Request) -> Stack:
        name = request.match_info["name"]
        stack = find_stack(self._context.view, name)
        if stack is None:
            raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)
        return stack


def _require_build(stack: Stack, number: str) -> StackBuild:
    builds = {str(build.number): build for build in stack.builds}
    if number not in builds:
        raise NotFound(f"stack {stack.spec.name} has no build {number} (available: {', '.join(builds) or 'none'})")
    return builds[number]


def _request_poll(
    view: StoreView, stack: Stack, *, force: bool = False, approve: bool = False, yes: bool = False
) -> tuple[Sequence[Change], SyncRequestedJson]:
    if force or has_corrected_inputs(view, stack):
        stack = replace(stack, commit="")
    stack = replace(stack, sync_requests=stack.sync_requests + 1)
    variables: list[Change] = []
    if approve:
        stack = replace(stack, unapproved_user="", unapproved_deploys=None)
        variables = approve_variables(view, stack)
    response: SyncRequestedJson = {"Request": stack.sync_requests}
    if yes:
        stack, response["ConfirmedCommit"] = _confirm_blocked_commit(view, stack)
    return [PutObject(stack), *variables], response


def _confirm_blocked_commit(view: StoreView, stack: Stack) -> tuple[Stack, str]:
    """Return the changed stack and the commit, or "" if none is blocked."""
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
        "IsBlocked": build == stack.latest_build and bool(find_blocked_commit(stack)),
    }
