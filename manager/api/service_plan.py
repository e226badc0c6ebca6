"""Previews a service update, using the same rules as a stack plan."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.auth import caller
from common.model import Service, ServiceSpec
from manager.api.confined_specs import merge_client_spec
from manager.api.context import Endpoints
from manager.api.services import roll_back_service
from manager.stacks.capacity import annotate_capacity
from manager.stacks.plan import Plan
from manager.stacks.planner import PlannedDeploy
from manager.stacks.services import plan_service_update
from manager.state.lookup import require_object
from manager.store.base import Change, Put, View
from manager.validation.admission import admit_service_update
from manager.validation.autoscale import check_manual_scaling
from manager.validation.confinement import authorize_changes


class ServicePlanApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/services/{id}/plan", self.plan)]

    async def plan(self, request: web.Request) -> web.Response:
        """Accept the same request as an update and return its plan without applying it."""
        body, rollback = await http.read_json(request, ServiceSpec), bool(request.query.get("rollback"))

        def build(view: View) -> tuple[Sequence[Change], Plan]:
            service = require_object(view, Service, request.match_info["id"])
            spec = merge_client_spec(view, service.spec, body, request.headers.get("User-Agent", ""))
            if not rollback:
                check_manual_scaling(service, spec, service.version.index)
            changed = roll_back_service(view, service) if rollback else admit_service_update(view, service, spec)
            changes: list[Change] = [Put(changed)]
            authorize_changes(view, changes, caller.current())
            step = plan_service_update(view, service, changed)
            plan = Plan(name=service.spec.name, revision=0, changed=bool(step.fields or step.restarts), steps=[step])
            return (), annotate_capacity(view, PlannedDeploy(plan, changes))

        return http.json_response(await self._context.transact(build))
