"""Endpoints that stop and start services without changing their specs. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.ids import random_object_id
from common.model import Service
from common.model.feature_gates import STOPPED
from manager.api.base import Endpoints
from manager.stacks.rerun import start_service
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView
from manager.validation.version_skew import check_managers_support

PATH = "/shoal/v1/cluster/services/{id}"


class ServiceStartStopApi(Endpoints):
    """Stops and starts services without waiting for their tasks."""

    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/stop", self.stop), web.post(f"{PATH}/start", self.start)]

    async def stop(self, request: web.Request) -> web.Response:
        def mark_stopped(view: StoreView, service: Service) -> Sequence[Change]:
            check_managers_support(view, STOPPED, "stopped services")
            return () if service.stopped else (PutObject(replace(service, stopped=True)),)

        return await self._update_service(request, mark_stopped)

    async def start(self, request: web.Request) -> web.Response:
        return await self._update_service(request, lambda view, service: start_service(view, service, random_object_id))

    async def _update_service(
        self, request: web.Request, changes: Callable[[StoreView, Service], Sequence[Change]]
    ) -> web.Response:
        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return changes(view, require_object(view, Service, request.match_info["id"])), None

        await self._context.transact(build)
        return http.empty_response()
