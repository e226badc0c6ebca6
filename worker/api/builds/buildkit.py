"""Serves POST /grpc and /session, which upgrade the connection to BuildKit's protocol (worker/builder/buildkit)."""

from __future__ import annotations

import platform
from functools import cached_property
from typing import TYPE_CHECKING

from aiohttp import web

from common.errors import InvalidArgument
from worker.api.http import SKIP_AUDIT_KEY, UPGRADE_PRIOR_KNOWLEDGE, HijackedConnection, hijack, take_over_connection
from worker.builder.builder import LocalImageBuilder
from worker.builder.buildkit import SESSION_HEADER, SHARED_KEY_HEADER

if TYPE_CHECKING:
    from worker.builder.base import BuildClient, ConfineBuild
    from worker.builder.buildkit.exports import BuildExport
    from worker.builder.buildkit.frontend import BuildKitFrontend
    from worker.builder.buildkit.progress import BuildStatusBuffer

_GRPC_CONTENT_TYPE = "application/grpc"


class BuildKitEndpoints:
    def __init__(self, builder: LocalImageBuilder, confine: ConfineBuild) -> None:
        self._builder = builder
        self._confine = confine

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/grpc", self.control), web.post("/session", self.session)]

    @cached_property
    def frontend(self) -> BuildKitFrontend:
        from worker.builder.buildkit.frontend import BuildKitFrontend

        return BuildKitFrontend(self._builder, self._builder.cache, platform.node(), self._confine)

    async def send_files(
        self, client: BuildClient, trace: BuildStatusBuffer | None, export: BuildExport, image: str
    ) -> None:
        """Send an image's files to the client over its session. Raises InvalidArgument if there is no session."""
        from worker.builder.buildkit.outputs import send_files
        from worker.builder.buildkit.session import BuildSession

        if trace is None or not isinstance(client, BuildSession):
            raise InvalidArgument("exporting files requires session=ID of an open session")
        await send_files(client, trace, self._builder, export, image)

    async def control(self, request: web.Request) -> web.StreamResponse:
        from worker.api.transport.http2_bridge import Http2Bridge

        server, connection = request.protocol._manager, request.transport
        hijacked = await _upgrade_to_http2(request)
        assert server is not None
        assert connection is not None
        request[SKIP_AUDIT_KEY] = not await self.frontend.serve_control(hijacked, Http2Bridge(server, connection))
        return hijacked

    async def session(self, request: web.Request) -> web.StreamResponse:
        id = request.headers.get(SESSION_HEADER, "")
        if not id:
            raise InvalidArgument(f"missing required header {SESSION_HEADER}")
        hijacked = await _upgrade_to_http2(request)
        await self.frontend.serve_session(id, hijacked, request.headers.get(SHARED_KEY_HEADER, ""))
        return hijacked


async def _upgrade_to_http2(request: web.Request) -> HijackedConnection:
    """Take over the connection for HTTP/2. Raises InvalidArgument if the client did not request the upgrade."""
    upgrade = request.headers.get("Upgrade", "").lower()
    if upgrade == UPGRADE_PRIOR_KNOWLEDGE:
        return take_over_connection(request)
    if upgrade != "h2c":
        raise InvalidArgument("this endpoint requires HTTP/2: send 'Connection: Upgrade' and 'Upgrade: h2c'")
    return await hijack(request, _GRPC_CONTENT_TYPE)
