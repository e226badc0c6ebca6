"""The endpoint that turns a service's maintenance on and off without changing its spec."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict
from common.model import Service
from common.web.service_routes import explicit_web_routes
from manager.api.base import Endpoints
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView

PATH = "/shoal/v1/cluster/services/{id}/maintenance"


class MaintenanceApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.set_maintenance)]

    async def set_maintenance(self, request: web.Request) -> web.Response:
        enabled = http.query_bool(request, "enabled", default=True)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            service = require_object(view, Service, request.match_info["id"])
            if service.maintenance == enabled:
                return (), None
            if enabled:
                _check_has_route(service)
            return (PutObject(replace(service, maintenance=enabled)),), None

        return await self._commit_and_respond(build)


def _check_has_route(service: Service) -> None:
    if not explicit_web_routes(service.spec):
        raise Conflict(
            f"service {service.spec.name} declares no route, so it cannot show a maintenance page: "
            "name the service that has the site's domain (see `shoal web ls`), or use `shoal stop`"
        )
