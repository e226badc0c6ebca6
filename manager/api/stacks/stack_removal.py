"""Endpoints that remove a stack or some of its services. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.compose.service_names import cluster_service_name, compose_service_key
from common.errors import InvalidArgument
from common.ids import random_object_id
from common.model import Service
from common.service_selection import describe_unselected
from manager.api.base import Endpoints
from manager.stacks.checkouts.former_sources import record_service_removal, record_stack_removal
from manager.stacks.deploys.footprints import with_removed_footprints
from manager.stacks.deploys.plan_id import check_plan_confirmed, identify_plan
from manager.stacks.plans.plan import DeployPlan, DeployPlanStep
from manager.stacks.removal.former_deploys import with_former_deploys
from manager.stacks.removal.kept_services import find_kept_services, with_selection
from manager.stacks.removal.request import StackRemovalRequest
from manager.stacks.removal.service_removal import plan_service_removal
from manager.stacks.removal.teardown import (
    RemoveServices,
    plan_stack_removal,
    remove_immediately,
    remove_in_order,
)
from manager.stacks.removal.unselected_services import with_unselected_services
from manager.stacks.services.renames import stack_services_by_id
from manager.stacks.volumes.kept_volumes import (
    describe_kept_anonymous_volumes,
    describe_kept_service_volumes,
    describe_kept_stack_volumes,
)
from manager.stacks.volumes.volume_removal import request_anonymous_volume_removal
from manager.state.volumes.removed_services import find_removed_services
from manager.store.base import Change, StoreView
from manager.validation import confinement

PATH = "/shoal/v1/cluster/stacks/{name}"

PlannedRemoval = tuple[Sequence[Change], dict[str, Any]]  # the changes and the response


class StackRemovalApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/down", self.take_down),
            web.post(f"{PATH}/down/plan", self.plan),
            web.delete(PATH, self.remove_stack),
            web.delete("/shoal/v1/cluster/stacks/{name}/services", self.remove_services),
        ]

    async def take_down(self, request: web.Request) -> web.Response:
        """Remove services in order: each one stops after its dependents. The other endpoints stop them concurrently.

        `POST /shoal/v1/cluster/stacks/NAME/down`: Starts to remove the stack in dependency order, and returns the plan without
        waiting.

        By default, it removes the whole stack and keeps its volumes. The body has these optional fields. Except in the last
        four, use full names, such as `shop_web`.

        * `Volumes`: If `true`, also deletes volumes. With `Services`, it deletes the named volumes that those services mount.
          Otherwise, it deletes all of the stack's named volumes, including those that it declares but does not mount, and its
          anonymous volumes. External volumes, project paths and volumes that a remaining service needs are kept.
        * `VolumeScope`: Limits which volumes `"Volumes": true` deletes. It is an object with two lists of names, such as
          `{"Services": ["shop_db"], "Volumes": ["shop_data"]}`. A named volume is deleted only if it is listed, and so is every
          service that mounts it. Anonymous volumes are deleted only if a listed service currently uses them.
        * `Timeout`: The seconds after which a task that has not stopped is killed.
        * `Services`: The services to remove, instead of the whole stack.
        * `Dependents`: Further services to remove together with those in `Services`. `"Volumes": true` does not delete volumes
          that only these services mount.
        * `ProjectServices`: The services that your compose files define, by their names there, such as `web`. On a
          [development node](development.md), the request then keeps the stack's services that are not in this list.
        * `OtherServices`: Services that stay, such as those of [other compose files](service-selection.md).
        * `SelectedServices`: The services that your files and profiles enable. Any other removed service gets its anonymous
          volumes back when it returns.
        * `InactiveServices`: The services of inactive profiles. If you pass this list, as `--remove-orphans` does, all other
          services that were removed earlier count as selected.
        """
        stack = _require_stack_access(request)
        body = await http.read_json(request, StackRemovalRequest)
        if body.services == [] or (body.dependents and not body.services):
            raise InvalidArgument("no services to remove: list them in Services, or omit it to remove the stack")

        def build(view: StoreView) -> PlannedRemoval:
            changes, response = self._plan(view, stack, body, partial(remove_in_order, timeout=body.timeout))
            check_plan_confirmed(
                view, self._context.vault, _as_plan(stack, response), changes, request.query.get("plan")
            )
            return changes, response

        return http.json_response(await self._context.transact(build))

    async def plan(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/stacks/NAME/down/plan`: Takes the body of `…/down`, and only returns the plan."""
        stack = _require_stack_access(request)
        body = await http.read_json(request, StackRemovalRequest)
        view = self._context.store.view()
        vault = self._context.vault
        changes, response = _plan_removal(view, stack, with_selection(view, stack, body, vault), remove_in_order)
        return http.json_response({**response, "ID": identify_plan(view, vault, _as_plan(stack, response), changes)})

    async def remove_stack(self, request: web.Request) -> web.Response:
        stack = _require_stack_access(request)
        body = StackRemovalRequest(
            volumes=http.query_bool(request, "volumes"),
            directory=request.query.get("directory", ""),
            declared=request.query.get("services", "").split(","),
        )
        return await self._remove_immediately(stack, body)

    async def remove_services(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/stacks/NAME/services?service=shop_web`: Removes the named services, without waiting for
        their dependents to stop; `service` is repeatable. `volumes=1` also deletes their named volumes, except external ones,
        project paths and those that another service needs, and `anonymous-volumes=1` deletes the services' anonymous volumes.
        """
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
        body = with_selection(view, stack, body, self._context.vault)
        changes, response = _plan_removal(view, stack, body, remove)
        removed = _step_names(response["Steps"], "service")
        # Without files, -v finds no volume of a stack that is already removed, so its data still needs these records.
        forgets = body.volumes and bool(response["Steps"])
        if body.services is None:
            has_scope = body.volumes and body.scope is not None  # it tells whose data stays
            records = record_stack_removal(
                view, stack, self._context.vault, removes_volumes=forgets or has_scope, scope=body.scope
            )
        else:
            records = record_service_removal(view, stack, self._context.vault, removed)
        records = [*with_unselected_services(view, stack, records, removed, _list_selected_names(view, stack, body))]
        records = [*with_removed_footprints(view, stack, records, removed, forgets=forgets)]
        records = [*with_former_deploys(view, stack, records, removed, removes_volumes=forgets)]
        return [*changes, *records], response


def _as_plan(stack: str, response: dict[str, Any]) -> DeployPlan:
    return DeployPlan(name=stack, revision=0, changed=True, steps=response["Steps"])


def _list_selected_names(view: StoreView, stack: str, body: StackRemovalRequest) -> set[str] | None:
    """Return the services that start with new anonymous volumes after this removal, or None for all."""
    listed = None if body.services is None else {*body.services, *body.dependents}
    if body.selected_services is None:
        return listed
    selected = {cluster_service_name(stack, key) for key in body.selected_services}
    if body.inactive_services is not None:
        inactive = {cluster_service_name(stack, key) for key in body.inactive_services}
        selected |= find_removed_services(view, stack).keys() - inactive
    return selected if listed is None else selected & listed


def _require_stack_access(request: web.Request) -> str:
    stack = request.match_info["name"]
    confinement.check_stack_access(stack, caller.current_caller())
    return stack


def _plan_removal(view: StoreView, stack: str, body: StackRemovalRequest, remove: RemoveServices) -> PlannedRemoval:
    if body.services is None:
        changes, response = _plan_whole_stack(view, stack, body, remove)
    else:
        changes, response = _plan_services(view, stack, body, remove)

    if body.scope is not None:
        response["HasVolumeScope"] = True
        response["Notes"] += describe_kept_anonymous_volumes(view, stack, body.services, body.scope)
    return changes, response


def _plan_services(view: StoreView, stack: str, body: StackRemovalRequest, remove: RemoveServices) -> PlannedRemoval:
    changes, steps = plan_service_removal(
        view,
        stack,
        body.services or (),
        volumes=body.volumes,
        anonymous_volumes=body.anonymous_volumes,
        dependents=body.dependents,
        scope=body.scope,
        remove=remove,
    )
    notes: list[str] = []
    if body.volumes:
        notes += describe_kept_service_volumes(view, stack, _step_names(steps, "service"), _step_names(steps, "volume"))
    return changes, {"Steps": steps, "Notes": notes}


def _plan_whole_stack(view: StoreView, stack: str, body: StackRemovalRequest, remove: RemoveServices) -> PlannedRemoval:
    staying = find_kept_services(view, stack, body)
    kept = staying.keys
    changes, steps = plan_stack_removal(
        view,
        stack,
        volumes=body.volumes,
        keep=kept,
        forget=_list_selected_names(view, stack, body),
        declared_volumes=body.declared_volumes,
        scope=body.scope,
        remove=remove,
    )
    kept_names = {cluster_service_name(stack, key) for key in kept}
    if staying.orphans and body.volumes and body.scope is None:
        removed = (service for service in view.find(Service, "stack", stack) if service.spec.name not in kept_names)
        changes += request_anonymous_volume_removal(view, stack, removed, kept_names, None, random_object_id)

    notes = [*staying.describe(body.files), *_describe_unselected_services(view, stack, body, kept)]
    if body.volumes:
        notes += describe_kept_stack_volumes(view, stack, _step_names(steps, "volume"), kept_names, body.scope)
    return changes, {"Steps": steps, "Notes": notes}


def _describe_unselected_services(view: StoreView, stack: str, body: StackRemovalRequest, kept: set[str]) -> list[str]:
    if body.selected_services is None:
        return []
    specs = (service.spec for service in stack_services_by_id(view, stack).values())
    keys = {compose_service_key(spec.name, spec.labels) for spec in specs}.difference(body.selected_services, kept)
    return [describe_unselected(keys)] if keys else []


def _step_names(steps: Sequence[DeployPlanStep], kind: str) -> set[str]:
    return {step.name for step in steps if step.kind == kind}
