"""Plans a service update, using the same rules as a stack plan."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.auth import caller
from common.model import Service, ServiceSpec
from manager.api.base import Endpoints
from manager.api.services.services import admit_update_request
from manager.stacks.deploys.capacity import add_capacity_errors_to_plan
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import DeployPlan, DeployPlanStep
from manager.stacks.rollbacks.rollback_variables import with_restored_values
from manager.stacks.rollbacks.rotated_service import find_restored_values
from manager.stacks.services.services import plan_service_update
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import authorize_changes
from manager.validation.spec_warnings import spec_warnings


class ServicePlanApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/services/{id}/plan", self.plan)]

    async def plan(self, request: web.Request) -> web.Response:
        """Accept the same request as an update and return its plan without applying it."""
        body = await http.read_json(request, ServiceSpec)

        def build(view: StoreView) -> tuple[Sequence[Change], DeployPlan]:
            service = require_object(view, Service, request.match_info["id"])
            changed, related = admit_update_request(
                view, service, body, request, service.version.index, self._context.vault
            )
            changes = [*related, PutObject(changed)]
            authorize_changes(view, changes, caller.current_caller())
            step = plan_service_update(view, service, changed)
            has_effect, notes = bool(step.fields or step.restarts), [*spec_warnings(view, changed.spec)]
            steps = [step, *_plan_other_services(view, related)]
            plan = DeployPlan(name=service.spec.name, revision=0, changed=has_effect, steps=steps, notes=notes)
            if request.query.get("rollback"):
                plan = with_restored_values(plan, find_restored_values(self._context.vault, view, changes))
            return (), add_capacity_errors_to_plan(view, PlannedDeploy(plan, changes))

        return http.json_response(await self._context.transact(build, in_thread=await http.has_large_body(request)))


def _plan_other_services(view: StoreView, changes: Sequence[Change]) -> list[DeployPlanStep]:
    others = (change.object for change in changes if isinstance(change.object, Service))
    return [plan_service_update(view, require_object(view, Service, other.id), other) for other in others]
