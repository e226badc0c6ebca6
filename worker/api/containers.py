"""The endpoints of a container's life: list, create, inspect, start, stop, restart, kill, pause, update, wait, remove, prune.

Streams (logs, attach), execs, stats and archives have modules of their own.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

import msgspec
from aiohttp import web

from common import given
from common.errors import InvalidArgument, NotFound, Unsupported
from common.filters import Filters
from common.http import answer, body, empty, flag, ignored, number, stream, while_connected
from common.model.container import ContainerConfig, HostConfig, NetworkingConfig
from worker.api.versions.asked import version
from worker.api.versions.creation import check_known, flat_read_only, modern_host, modern_update, with_runtime
from worker.engine.container.record import State
from worker.engine.lifecycle.removal import FILTERS
from worker.engine.lifecycle.update import UpdateRequest
from worker.engine.views import listing
from worker.node.host import architecture
from worker.node.node import Engine
from worker.runtime.oci import runtimes


class CreateRequest(ContainerConfig, frozen=True, kw_only=True):
    """The body of POST /containers/create."""

    host_config: HostConfig = HostConfig()
    networking_config: NetworkingConfig = NetworkingConfig()
    runtime: str | None = None  # docker-py's create_container() names it here


class _Handlers:
    def __init__(self, engine: Engine) -> None:
        self._containers = engine.containers
        self._settings = engine.settings

    def routes(self) -> list[web.RouteDef]:
        actions = {
            "start": self.start, "stop": self.stop, "restart": self.restart, "kill": self.kill, "update": self.update,
            "rename": self.rename, "pause": self.pause, "unpause": self.unpause, "wait": self.wait,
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
        filters = Filters.parse(request.query.get("filters"), listing.FILTERS)
        limit = number(request, "limit", 0) or 0
        found = await self._containers.summaries(
            filters, all=flag(request, "all"), limit=max(0, limit), size=flag(request, "size")
        )
        return answer(found)

    async def create(self, request: web.Request) -> web.Response:
        _check_platform(request.query.get("platform", ""))
        wanted = await body(request, CreateRequest)
        given.check_container(wanted.env, wanted.labels, wanted.host_config.mounts)
        host = modern_host(request, wanted.host_config)
        check_known(request, host, wanted.networking_config)
        host, lacking = with_runtime(host, wanted.runtime, runtimes(self._settings) if wanted.runtime else ())
        container, warnings = await self._containers.create_with_warnings(
            request.query.get("name", ""),
            _config(wanted),
            host,
            wanted.networking_config,
            flat_read_only=flat_read_only(request),
        )
        return answer({"Id": container.id, "Warnings": [*lacking, *warnings, *ignored(request)]}, 201)

    async def inspect(self, request: web.Request) -> web.Response:
        return answer(await self._containers.inspect(_link(request), size=flag(request, "size")))

    async def start(self, request: web.Request) -> web.Response:
        if request.query.get("checkpoint"):
            raise Unsupported("checkpoints are not supported: start the container without one")
        return empty(204 if await self._containers.start(_ref(request)) else 304)

    async def stop(self, request: web.Request) -> web.Response:
        stopped = await self._containers.stop(_ref(request), number(request, "t"), request.query.get("signal", ""))
        return empty(204 if stopped else 304)

    async def restart(self, request: web.Request) -> web.Response:
        await self._containers.restart(_ref(request), number(request, "t"), request.query.get("signal", ""))
        return empty()

    async def kill(self, request: web.Request) -> web.Response:
        await self._containers.kill(_ref(request), request.query.get("signal", ""))
        return empty()

    async def update(self, request: web.Request) -> web.Response:
        wanted = modern_update(request, await body(request, UpdateRequest))
        warnings = await self._containers.update(_ref(request), wanted)
        return answer({"Warnings": [*warnings, *ignored(request)]})

    async def rename(self, request: web.Request) -> web.Response:
        name = request.query.get("name", "")
        if not name:
            raise InvalidArgument("Neither old nor new names may be empty")
        self._containers.rename(_ref(request), name)
        return empty()

    async def pause(self, request: web.Request) -> web.Response:
        await self._containers.pause(_ref(request))
        return empty()

    async def unpause(self, request: web.Request) -> web.Response:
        await self._containers.unpause(_ref(request))
        return empty()

    async def wait(self, request: web.Request) -> web.StreamResponse:
        """The head goes out at once: clients start the container only when they know that the wait is registered.

        Clients of versions before 1.30 expect it with the answer.
        """
        condition = request.query.get("condition", "")
        future = self._containers.wait(_ref(request), condition)
        chunks = _waited(future, with_error=condition != "removed")
        if version(request) >= (1, 30):
            return await stream(request, chunks, whole=True)
        async with while_connected(request), aclosing(chunks):
            return web.Response(body=await anext(chunks), content_type="application/json")

    async def remove(self, request: web.Request) -> web.Response:
        if flag(request, "link"):
            self._containers.remove_link(_ref(request))
            return empty()
        await self._containers.remove(_ref(request), force=flag(request, "force"), volumes=flag(request, "v"))
        return empty()

    async def remove_link(self, request: web.Request) -> web.Response:
        name = _link(request)
        if not flag(request, "link"):
            raise NotFound(f"No such container: {name}", ("container", name))
        self._containers.remove_link(name)
        return empty()

    async def prune(self, request: web.Request) -> web.Response:
        gone, freed = await self._containers.prune(Filters.parse(request.query.get("filters"), FILTERS))
        return answer({"ContainersDeleted": gone or None, "SpaceReclaimed": freed})


async def _waited(future: asyncio.Future[State], *, with_error: bool) -> AsyncGenerator[bytes, None]:
    try:
        state = await future
        shape: dict[str, Any] = {"StatusCode": state.exit_code}
        if state.error and with_error:
            shape["Error"] = {"Message": state.error}
        yield msgspec.json.encode(shape) + b"\n"
    finally:
        future.cancel()


def _ref(request: web.Request) -> str:
    return request.match_info["id"]


def _link(request: web.Request) -> str:
    """A link's name is CONTAINER/ALIAS."""
    alias = request.match_info.get("alias", "")
    return f"{_ref(request)}/{alias}" if alias else _ref(request)


def _config(wanted: CreateRequest) -> ContainerConfig:
    return ContainerConfig(**{name: getattr(wanted, name) for name in ContainerConfig.__struct_fields__})


def _check_platform(text: str) -> None:
    """Raises NotFound, as for an image that is not there for that platform."""
    if not text:
        return
    system, _, machine = text.partition("/")
    if system != "linux" or (machine and machine.partition("/")[0] != architecture()):
        raise NotFound(f"no image for platform {text}: this node runs linux/{architecture()}")


def routes(engine: Engine) -> list[web.RouteDef]:
    return _Handlers(engine).routes()
