"""Endpoints that stop and start services without changing their specs. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.ids import random_object_id
from common.model import Service
from common.model.base import EngineSpec
from common.model.feature_gates import OPERATIONS
from common.one_off import ONE_OFF_LABEL
from common.responses.services import ServicesStartedJson
from manager.api.base import Endpoints
from manager.stacks.services.rerun import start_service
from manager.state.lookup import require_object
from manager.state.progress_lookup import is_skipped_migration
from manager.state.services.stop_order import mark_stopped_in_order
from manager.store.base import Change, PutObject, StoreView
from manager.validation.version_skew import check_managers_support

PATH = "/shoal/v1/cluster/services/{id}"
SERVICES_PATH = "/shoal/v1/cluster/services"


class StartServicesRequest(EngineSpec, frozen=True, kw_only=True):
    services: list[str]  # IDs or names
    run_skipped: bool = False  # also start the migrations that a rollback restored without running them


class StopServicesRequest(EngineSpec, frozen=True, kw_only=True):
    services: list[str]  # IDs or names
    timeout: int | None = None  # seconds until tasks are killed; a negative value is ignored


class ServiceStartStopApi(Endpoints):
    """Stops and starts services without waiting for their tasks."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/stop", self.stop),
            web.post(f"{PATH}/start", self.start),
            web.post(f"{SERVICES_PATH}/stop", self.stop_in_order),
            web.post(f"{SERVICES_PATH}/start", self.start_together),
        ]

    async def stop_in_order(self, request: web.Request) -> web.Response:
        """Mark all services as stopped. The control loops stop each one after its dependents."""
        body = await http.read_json(request, StopServicesRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            check_managers_support(view, OPERATIONS, "ordered stops")
            stopped = mark_stopped_in_order(view, _require_services(view, body.services), body.timeout)
            return [PutObject(replace(service, resumes_after_restore=False)) for service in stopped], None

        return await self._commit_and_respond(build)

    async def start_together(self, request: web.Request) -> web.Response:
        """Start all services or none. One-off commands are skipped, because they must not run twice."""
        body = await http.read_json(request, StartServicesRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            changes: list[Change] = []
            skipped = []
            for service in _require_services(view, body.services):
                if ONE_OFF_LABEL in service.spec.labels or (
                    is_skipped_migration(view, service) and not body.run_skipped
                ):
                    skipped.append(service.id)
                else:
                    changes += start_service(view, service, random_object_id)
            return changes, skipped

        response: ServicesStartedJson = {"Skipped": await self._context.transact(build)}
        return http.json_response(response)

    async def stop(self, request: web.Request) -> web.Response:
        def mark_stopped(view: StoreView, service: Service) -> Sequence[Change]:
            stopped = replace(service, stopped=True, resumes_after_restore=False)
            return () if stopped == service else (PutObject(stopped),)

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


def _require_services(view: StoreView, references: list[str]) -> list[Service]:
    services = (require_object(view, Service, reference) for reference in dict.fromkeys(references))
    return [*{service.id: service for service in services}.values()]
