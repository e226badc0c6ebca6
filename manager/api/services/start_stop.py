"""Endpoints that stop and start services without changing their specs. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.ids import random_object_id
from common.model import Service
from common.model.base import EngineSpec
from common.model.service import STOPPED_AS_CANCELED
from common.one_off import ONE_OFF_LABEL
from common.responses.services import ServicesStartedJson
from manager.api.base import Endpoints
from manager.stacks.revisions import find_stack
from manager.stacks.selection.projects import read_projects
from manager.stacks.services.rerun import start_service
from manager.state.lookup import require_object, stack_name_of
from manager.state.progress_lookup import is_skipped_migration
from manager.state.services.rerun_decision import RerunRequest, RunState, describe_skipped_jobs
from manager.state.services.rerun_facts import decide_reruns, read_run_state, service_key
from manager.state.services.stop_order import mark_stopped_in_order
from manager.store.base import Change, PutObject, StoreView

PATH = "/shoal/v1/cluster/services/{id}"
SERVICES_PATH = "/shoal/v1/cluster/services"


class StartServicesRequest(EngineSpec, frozen=True, kw_only=True):
    services: list[str]  # IDs or names
    run_skipped: bool = False  # also start the migrations that a rollback restored without running them
    named: list[str] | None = (
        None  # those that the user has named, even if another request starts them; None stands for all
    )
    enabled: list[str] | None = None  # the compose keys that the command's files enable, if it has files


class StopServicesRequest(EngineSpec, frozen=True, kw_only=True):
    services: list[str]  # IDs or names
    timeout: int | None = None  # seconds until tasks are killed; a negative value is ignored
    is_named: bool = False  # the user has named each service, which cancels a running job


class ServiceStartStopApi(Endpoints):
    """Stops and starts services without waiting for their tasks."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"{PATH}/stop", self.stop),
            web.post(f"{PATH}/start", self.start),
            web.post(f"{SERVICES_PATH}/stop", self.stop_in_order),
            web.post(f"{SERVICES_PATH}/start", self.start_together),
            web.post(f"{SERVICES_PATH}/plan-start", self.plan_start),
        ]

    async def stop_in_order(self, request: web.Request) -> web.Response:
        """Mark all services as stopped. The control loops stop each one after its dependents.

        `POST /shoal/v1/cluster/services/stop`: Stops the `Services` in the body, in dependency order, and responds without
        waiting for their tasks. A task that takes more than `Timeout` seconds to stop is killed. `IsNamed` means that the user
        has named each service, which cancels a running job.
        """
        body = await http.read_json(request, StopServicesRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            services = _require_services(view, body.services)
            if body.is_named:
                services = [_mark_canceled(view, service) for service in services]
            stopped = mark_stopped_in_order(view, services, body.timeout)
            return [PutObject(replace(service, resumes_after_restore=False)) for service in stopped], None

        return await self._commit_and_respond(build)

    async def start_together(self, request: web.Request) -> web.Response:
        """Start all services or none. One-off commands are skipped, because they must not run twice.

        `POST /shoal/v1/cluster/services/start`: Starts the `Services` in the body, in dependency order, and responds without
        waiting for their tasks. One-off commands stay stopped, and so do migrations that a rollback skipped, unless the body
        has `"RunSkipped": true`. The response has the IDs of the services that stay stopped in `Skipped`.

        ```json
        {"Services": ["shop_web", "shop_restore"], "Named": [], "Enabled": ["web"]}
        ```

        With `Named`, the [rule for finished and canceled jobs](service-selection.md#finished-and-canceled-jobs) applies too,
        and `Notes` explains the skipped jobs.

        * `Named`: The IDs or names of the services that the user has named. Without the field, all `Services` count as named.
        * `Enabled`: The compose keys that the command's files enable. Without the field, the last deploy decides. A deploy with
          `IsEdit` is an edited revision, so the last deploy from files decides.
        """
        body = await http.read_json(request, StartServicesRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], ServicesStartedJson]:
            services = _require_services(view, body.services)
            response = self._find_skipped_jobs(view, services, body)
            changes: list[Change] = []
            for service in services:
                if service.id in response["Skipped"]:
                    continue
                is_awaiting_name = _was_skipped_by_rollback(view, service) and not body.run_skipped
                if ONE_OFF_LABEL in service.spec.labels or is_awaiting_name:
                    response["Skipped"].append(service.id)
                else:
                    changes += start_service(view, service, random_object_id)
            return changes, response

        return http.json_response(await self._context.transact(build))

    async def plan_start(self, request: web.Request) -> web.Response:
        """Return the jobs that a start would skip. `restart` needs them first, because it handles one service at a time.

        `POST /shoal/v1/cluster/services/plan-start`: Takes the body of `…/start`, and only returns the finished and canceled
        jobs that it would skip.
        """
        body = await http.read_json(request, StartServicesRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], ServicesStartedJson]:
            return (), self._find_skipped_jobs(view, _require_services(view, body.services), body)

        return http.json_response(await self._context.transact(build))

    def _find_skipped_jobs(
        self, view: StoreView, services: list[Service], body: StartServicesRequest
    ) -> ServicesStartedJson:
        if body.named is None:
            return {"Skipped": []}

        named = {service.id: service for service in _require_services(view, body.named)}
        services = [*services, *named.values()]
        skipped = []
        notes = []
        for stack in sorted(set(map(stack_name_of, services)) - {""}):
            ids = {service_key(service): service.id for service in services if stack_name_of(service) == stack}
            request = RerunRequest(
                covered=frozenset(ids),
                named=frozenset(key for key in ids if ids[key] in named),
                enabled=None if body.enabled is None else frozenset(body.enabled),
            )
            reasons = decide_reruns(view, stack, request, read_projects(find_stack(view, stack), self._context.vault))
            skipped += [ids[key] for key in reasons]
            notes += describe_skipped_jobs(reasons)
        return {"Skipped": skipped, "Notes": notes}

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


def _mark_canceled(view: StoreView, service: Service) -> Service:
    """A service that no longer runs keeps the record of how it ended."""
    if read_run_state(view, service) is not RunState.RUNNING:
        return service
    return replace(service, stop_cause=STOPPED_AS_CANCELED)


def _was_skipped_by_rollback(view: StoreView, service: Service) -> bool:
    return is_skipped_migration(view, service) and not service.stop_cause


def _require_services(view: StoreView, references: list[str]) -> list[Service]:
    services = (require_object(view, Service, reference) for reference in dict.fromkeys(references))
    return [*{service.id: service for service in services}.values()]
