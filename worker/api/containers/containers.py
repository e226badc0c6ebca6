"""Serves the container lifecycle endpoints: list, create, inspect, start, stop, restart, kill, pause, update, wait, remove and prune.

Logs, attach, exec, stats and archives have their own modules.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

import msgspec
from aiohttp import web

from common.api import input_limits
from common.api.filters import QueryFilters
from common.api.http import (
    empty_response,
    interrupt_on_disconnect,
    json_response,
    query_bool,
    query_int,
    read_json,
    stream_response,
    unknown_field_warnings,
)
from common.errors import Conflict, InvalidArgument, NotFound, Unsupported
from common.model.container import ContainerConfig, HostConfig, NetworkingConfig
from common.reasons import ErrorCode
from common.settings import DaemonSettings
from worker.agent.containers.one_off import claim_container
from worker.api.access.preview_access import PreviewAccess
from worker.api.containers.image_platform import check_image_platform
from worker.api.containers.task_start import FinishedTaskStarter
from worker.api.containers.volume_guard import RemoteVolumeGuard
from worker.api.versions.creation import (
    apply_top_level_runtime,
    check_api_version_support,
    upgrade_host_config,
    upgrade_update_request,
    uses_non_recursive_ro_binds,
)
from worker.api.versions.negotiation import api_version_of_request
from worker.engine.container.container import TASK_LABEL
from worker.engine.container.record import ContainerState
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.removal import PRUNE_FILTERS
from worker.engine.lifecycle.running import StopHook
from worker.engine.lifecycle.update import ContainerUpdateRequest
from worker.engine.views import listing
from worker.images.catalog import ImageCatalog
from worker.runtime.oci import available_runtimes


class ContainerCreateRequest(ContainerConfig, frozen=True, kw_only=True):
    """Represents the body of POST /containers/create."""

    host_config: HostConfig = HostConfig()
    networking_config: NetworkingConfig = NetworkingConfig()
    runtime: str | None = None  # docker-py's create_container() sends it here


class _ContainerEndpoints:
    def __init__(
        self,
        settings: DaemonSettings,
        containers: ContainerManager,
        stop_hook: StopHook,
        tasks: FinishedTaskStarter,
        volume_guard: RemoteVolumeGuard,
        previews: PreviewAccess,
        catalog: ImageCatalog,
    ) -> None:
        self._catalog = catalog
        self._containers = containers
        self._settings = settings
        self._stop_hook = stop_hook
        self._tasks = tasks
        self._volume_guard = volume_guard
        self._previews = previews

    def routes(self) -> list[web.RouteDef]:
        actions = {
            "start": self.start, "stop": self.stop, "restart": self.restart, "kill": self.kill, "update": self.update,
            "rename": self.rename, "pause": self.pause, "unpause": self.unpause, "wait": self.wait, "claim": self.claim,
        }  # fmt: skip
        return [
            web.get("/containers/json", self.list, allow_head=False),
            web.post("/containers/create", self.create),
            web.post("/containers/prune", self.prune),
            web.get("/containers/{id}/json", self.inspect, allow_head=False),
            web.get("/containers/{id}/{alias}/json", self.inspect, allow_head=False),
            web.delete("/containers/{id}", self.remove),
            web.delete("/containers/{id}/{alias}", self.remove_link),
            *(web.post(f"/containers/{{id}}/{name}", handler) for name, handler in actions.items()),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), listing.LIST_FILTERS)
        limit = query_int(request, "limit", 0) or 0
        summaries = await self._containers.list_summaries(
            filters, all=query_bool(request, "all"), limit=max(0, limit), size=query_bool(request, "size")
        )
        return json_response(summaries)

    async def create(self, request: web.Request) -> web.Response:
        body = await read_json(request, ContainerCreateRequest)
        input_limits.check_container_labels(body.labels, body.host_config.mounts)
        await self._previews.check_compose_project(body.labels)
        host = upgrade_host_config(request, body.host_config)
        check_api_version_support(request, host, body.networking_config)
        host, runtime_warnings = apply_top_level_runtime(
            host, body.runtime, available_runtimes(self._settings) if body.runtime else ()
        )
        platform_warnings = check_image_platform(self._catalog, body.image, request.query.get("platform", ""))
        container, warnings = await self._containers.create_with_warnings(
            request.query.get("name", ""),
            _container_config(body),
            host,
            body.networking_config,
            non_recursive_read_only=uses_non_recursive_ro_binds(request),
            check_mounts=self._volume_guard.check_mounts,
        )
        return json_response(
            {
                "Id": container.id,
                "Warnings": [*platform_warnings, *runtime_warnings, *warnings, *unknown_field_warnings(request)],
            },
            201,
        )

    async def inspect(self, request: web.Request) -> web.Response:
        return json_response(
            await self._containers.inspect(_container_or_link_ref(request), size=query_bool(request, "size"))
        )

    async def start(self, request: web.Request) -> web.Response:
        if request.query.get("checkpoint"):
            raise Unsupported("checkpoints are not supported: start the container without one")
        ref = _container_ref(request)
        await self._check_volumes(ref)
        has_started = await self._start_finished_task(ref) or await self._containers.start(ref)
        return empty_response(204 if has_started else 304)

    async def _start_finished_task(self, ref: str) -> bool:
        """Replace a stopped container of a `shoal up` service. Return False for any other container."""
        container = self._containers.get(ref)
        if not self._tasks.can_start(container):
            return False
        await self._tasks.start(container)
        return True

    async def _check_volumes(self, ref: str) -> None:
        """Check a stopped standalone container again, because its volumes may have been placed or moved since its creation."""
        container = self._containers.get(ref)
        if TASK_LABEL in container.labels or container.running:
            return
        try:
            await self._volume_guard.check_mounts(container.record.mounts)
        except Conflict as error:
            container.attach_waiters.fail(error)
            raise

    async def stop(self, request: web.Request) -> web.Response:
        stopped = await self._containers.stop(
            _container_ref(request), self._stop_hook, query_int(request, "t"), request.query.get("signal", "")
        )
        return empty_response(204 if stopped else 304)

    async def restart(self, request: web.Request) -> web.Response:
        ref = _container_ref(request)
        await self._check_volumes(ref)
        if not await self._start_finished_task(ref):
            signal = request.query.get("signal", "")
            await self._containers.restart(ref, self._stop_hook, query_int(request, "t"), signal)
        return empty_response()

    async def kill(self, request: web.Request) -> web.Response:
        await self._containers.kill(_container_ref(request), request.query.get("signal", ""))
        return empty_response()

    async def update(self, request: web.Request) -> web.Response:
        body = upgrade_update_request(request, await read_json(request, ContainerUpdateRequest))
        warnings = await self._containers.update(_container_ref(request), body)
        return json_response({"Warnings": [*warnings, *unknown_field_warnings(request)]})

    async def rename(self, request: web.Request) -> web.Response:
        name = request.query.get("name", "")
        if not name:
            raise InvalidArgument("Neither old nor new names may be empty")
        self._containers.rename(_container_ref(request), name)
        return empty_response()

    async def pause(self, request: web.Request) -> web.Response:
        await self._containers.pause(_container_ref(request))
        return empty_response()

    async def unpause(self, request: web.Request) -> web.Response:
        await self._containers.unpause(_container_ref(request))
        return empty_response()

    async def wait(self, request: web.Request) -> web.StreamResponse:
        """Send the response headers immediately, because clients start the container only after the wait is registered.

        Clients older than API 1.30 expect the headers together with the result.
        """
        condition = request.query.get("condition", "")
        future = self._containers.wait(_container_ref(request), condition)
        chunks = _wait_result(future, with_error=condition != "removed")
        if api_version_of_request(request) >= (1, 30):
            return await stream_response(request, chunks, must_complete=True)
        async with interrupt_on_disconnect(request), aclosing(chunks):
            return web.Response(body=await anext(chunks), content_type="application/json")

    async def claim(self, request: web.Request) -> web.StreamResponse:
        """Let a one-off command start, and respond like `wait`. If the client disconnects, the command's input ends."""
        container = self._containers.get(_container_ref(request))
        async with claim_container(self._containers, container) as exited:
            chunks = _wait_result(exited, with_error=True)
            return await stream_response(request, chunks, must_complete=True)

    async def remove(self, request: web.Request) -> web.Response:
        if query_bool(request, "link"):
            self._containers.remove_link(_container_ref(request))
            return empty_response()
        await self._containers.remove(
            _container_ref(request), force=query_bool(request, "force"), volumes=query_bool(request, "v")
        )
        return empty_response()

    async def remove_link(self, request: web.Request) -> web.Response:
        name = _container_or_link_ref(request)
        if not query_bool(request, "link"):
            raise NotFound(f"No such container: {name}", ("container", name), code=ErrorCode.NO_SUCH_CONTAINER)
        self._containers.remove_link(name)
        return empty_response()

    async def prune(self, request: web.Request) -> web.Response:
        deleted, freed = await self._containers.prune(QueryFilters.parse(request.query.get("filters"), PRUNE_FILTERS))
        return json_response({"ContainersDeleted": deleted or None, "SpaceReclaimed": freed})


async def _wait_result(future: asyncio.Future[ContainerState], *, with_error: bool) -> AsyncGenerator[bytes, None]:
    try:
        state = await future
        body: dict[str, Any] = {"StatusCode": state.exit_code}
        if state.error and with_error:
            body["Error"] = {"Message": state.error}
        yield msgspec.json.encode(body) + b"\n"
    finally:
        future.cancel()


def _container_ref(request: web.Request) -> str:
    return request.match_info["id"]


def _container_or_link_ref(request: web.Request) -> str:
    """Return the container reference, or CONTAINER/ALIAS for a link."""
    alias = request.match_info.get("alias", "")
    return f"{_container_ref(request)}/{alias}" if alias else _container_ref(request)


def _container_config(body: ContainerCreateRequest) -> ContainerConfig:
    return ContainerConfig(**{name: getattr(body, name) for name in ContainerConfig.__struct_fields__})


def routes(
    settings: DaemonSettings,
    containers: ContainerManager,
    stop_hook: StopHook,
    tasks: FinishedTaskStarter,
    volume_guard: RemoteVolumeGuard,
    previews: PreviewAccess,
    catalog: ImageCatalog,
) -> list[web.RouteDef]:
    return _ContainerEndpoints(settings, containers, stop_hook, tasks, volume_guard, previews, catalog).routes()
