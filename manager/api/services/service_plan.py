"""The endpoint that plans a service update."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.model import Service, ServiceSpec
from manager.api.base import Endpoints
from manager.api.services.services import admit_update_request
from manager.api.services.update_plan import plan_direct_update
from manager.stacks.deploys.capacity import add_capacity_errors_to_plan
from manager.stacks.deploys.plan_id import identify_plan
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import DeployPlan
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import authorize_changes


class ServicePlanApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/services/{id}/plan", self.plan)]

    async def plan(self, request: web.Request) -> web.Response:
        """Accept the same request as an update, in which `version` is optional, and return its plan without applying it."""
        body = await http.read_json(request, ServiceSpec)
        read_version = http.query_int(request, "version")
        is_rollback = bool(request.query.get("rollback"))
        vault = self._context.vault

        def build(view: StoreView) -> tuple[Sequence[Change], DeployPlan]:
            service = require_object(view, Service, request.match_info["id"])
            version = read_version or service.version.index
            updated, related = admit_update_request(view, service, body, request, version, vault)
            changes = [*related, PutObject(updated)]
            authorize_changes(view, changes, caller.current_caller())

            plan = plan_direct_update(view, vault, updated, related, is_rollback=is_rollback)
            plan = replace(plan, id=identify_plan(view, vault, plan, changes))
            return (), add_capacity_errors_to_plan(view, PlannedDeploy(plan, changes))

        return http.json_response(await self._context.transact(build, in_thread=await http.has_large_body(request)))
