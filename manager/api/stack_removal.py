"""Endpoints that remove a stack or some of its services. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.errors import InvalidArgument
from common.model.base import EngineSpec
from common.model.feature_gates import OPERATIONS
from manager.api.base import Endpoints
from manager.stacks.former_sources import record_stack_removal
from manager.stacks.orphans import describe_kept_orphans, find_kept_orphans
from manager.stacks.project_directories import (
    describe_foreign_services,
    describe_removed_foreign_services,
    find_foreign_services,
)
from manager.stacks.service_removal import plan_service_removal, remove_anonymous_volumes
from manager.stacks.teardown import (
    RemoveServices,
    describe_kept_volumes,
    plan_stack_removal,
    remove_immediately,
    remove_in_order,
)
from manager.stacks.variable_scope import record_variable_scope
from manager.store.base import Change, StoreView
from manager.validation import confinement
from manager.validation.version_skew import check_managers_support

PATH = "/shoal/v1/cluster/stacks/{name}"

PlannedRemoval = tuple[Sequence[Change], dict[str, Any]]  # the changes and the response


class StackRemovalRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests the removal of a stack, or only of `services` and their `dependents`, which are given by full name.

    - `volumes`, `anonymous_volumes`: also remove these from the nodes, except for those of `dependents`. For a whole stack,
      `volumes` stands for both.
    - `directory`: keep the services that were deployed from another directory, except for the compose keys in `declared`.
    - `declared_volumes`: the full names of the compose file's own volumes, which count if their services are already removed.
    - `project_services`: the compose file's service keys. Other services stay if their runtime policy keeps orphans.
    """

    services: list[str] | None = None
    dependents: list[str] = []
    volumes: bool = False
    anonymous_volumes: bool = False
    directory: str = ""
    declared: list[str] = []
    declared_volumes: list[str] = []
    project_services: list[str] | None = None
    timeout: int | None = None  # seconds until tasks are killed; a negative value is ignored


class StackRemovalApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/down", self.take_down),
            web.post(f"{PATH}/down/plan", self.preview),
            web.delete(PATH, self.remove_stack),
            web.delete("/shoal/v1/cluster/stacks/{name}/services", self.remove_services),
        ]

    async def take_down(self, request: web.Request) -> web.Response:
        """Remove services in order: each one stops after its dependents. The other endpoints stop them concurrently."""
        stack = _require_stack_access(request)
        body = await http.read_json(request, StackRemovalRequest)
        if body.services == [] or (body.dependents and not body.services):
            raise InvalidArgument("no services to remove: list them in Services, or omit it to remove the stack")

        def build(view: StoreView) -> PlannedRemoval:
            check_managers_support(view, OPERATIONS, "ordered removal")
            return self._plan(view, stack, body, partial(remove_in_order, timeout=body.timeout))

        return http.json_response(await self._context.transact(build))

    async def preview(self, request: web.Request) -> web.Response:
        """Respond with the plan of `take_down`, and change nothing."""
        stack = _require_stack_access(request)
        body = await http.read_json(request, StackRemovalRequest)
        _, plan = _plan_removal(self._context.store.view(), stack, body, remove_in_order)
        return http.json_response(plan)

    async def remove_stack(self, request: web.Request) -> web.Response:
        stack = _require_stack_access(request)
        body = StackRemovalRequest(
            volumes=http.query_bool(request, "volumes"),
            directory=request.query.get("directory", ""),
            declared=request.query.get("services", "").split(","),
        )
        return await self._remove_immediately(stack, body)

    async def remove_services(self, request: web.Request) -> web.Response:
        stack = _require_stack_access(request)
        body = StackRemovalRequest(
            services=request.query.getall("service", []),
            volumes=http.query_bool(request, "volumes"),
            anonymous_volumes=http.query_bool(request, "anonymous-volumes"),
        )
        if not body.services:
            raise InvalidArgument("missing required parameter 'service'")
        return await self._remove_immediately(stack, body)

    async def _remove_immediately(self, stack: str, body: StackRemovalRequest) -> web.Response:
        plan = await self._context.transact(lambda view: self._plan(view, stack, body, remove_immediately))
        return http.json_response(plan)

    def _plan(self, view: StoreView, stack: str, body: StackRemovalRequest, remove: RemoveServices) -> PlannedRemoval:
        changes, response = _plan_removal(view, stack, body, remove)
        if body.services is None:
            records = record_stack_removal(view, stack, self._context.vault, removes_volumes=body.volumes)
        else:
            records = record_variable_scope(view, stack, self._context.vault)
        return [*changes, *records], response


def _require_stack_access(request: web.Request) -> str:
    stack = request.match_info["name"]
    confinement.check_stack_access(stack, caller.current_caller())
    return stack


def _plan_removal(view: StoreView, stack: str, body: StackRemovalRequest, remove: RemoveServices) -> PlannedRemoval:
    if body.services is not None:
        changes, steps = plan_service_removal(
            view,
            stack,
            body.services,
            volumes=body.volumes,
            anonymous_volumes=body.anonymous_volumes,
            dependents=body.dependents,
            remove=remove,
        )
        return changes, {"Steps": steps}

    foreign = find_foreign_services(view, stack, body.directory, body.declared) if body.directory else {}
    orphans = []
    if body.project_services is not None:
        orphans = find_kept_orphans(view, stack, [*body.project_services, *foreign])
    kept = [*foreign, *orphans]

    changes, steps = plan_stack_removal(
        view, stack, volumes=body.volumes, keep=kept, declared_volumes=body.declared_volumes, remove=remove
    )
    if orphans and body.volumes:
        changes += remove_anonymous_volumes(view, stack, (step.name for step in steps if step.kind == "service"))

    notes = [describe_foreign_services(stack, foreign)] if foreign else []
    if orphans:
        notes.append(describe_kept_orphans(orphans))
    if body.directory:
        notes += describe_removed_foreign_services(view, stack, body.directory, kept)
    if body.volumes:
        notes += describe_kept_volumes(view, stack)
    return changes, {"Steps": steps, "Notes": notes}
