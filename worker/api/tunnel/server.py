"""Serves the part of this node's Engine API that manager nodes may use: the endpoints marked in common/auth/route_policy.py.

Only task containers are accessible, unless the daemon runs with `--managers-reach all`.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress

import msgspec
from aiohttp import web

from common.api import http
from common.api.http import Handler, json_response
from common.auth import caller
from common.auth.route_policy import TUNNEL, has_route_flag
from common.errors import Forbidden
from common.net.keepalive import enable_keepalive
from common.settings import DaemonSettings
from worker.api.access.audit import AuditLog
from worker.api.server import create_api_app, create_api_runner
from worker.api.transport.tunnel_stream import (
    CHUNK_SIZE,
    LocalTunnelStream,
    WebSocketTunnelStream,
    abort_on_disconnect,
    relay_streams,
)
from worker.engine.container.container import TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.execs import ExecManager

LIST_ENDPOINT = "GET /containers/json"


class NodeTunnelServer:
    """Serves tunneled requests: `serve` for manager nodes on the peer port, `connect_local` for this node itself."""

    def __init__(self, runner: web.AppRunner) -> None:
        self._runner = runner

    @asynccontextmanager
    async def connect_local(self) -> AsyncIterator[LocalTunnelStream]:
        loop = asyncio.get_running_loop()
        client_sock, server_sock = socket.socketpair()
        try:
            await loop.connect_accepted_socket(self._runner.server, server_sock)  # type: ignore[arg-type]
        except BaseException:
            client_sock.close()
            server_sock.close()
            raise
        stream = LocalTunnelStream(*await asyncio.open_unix_connection(sock=client_sock, limit=CHUNK_SIZE))
        try:
            yield stream
        finally:
            stream.close()

    async def serve(self, request: web.Request) -> web.StreamResponse:
        websocket = web.WebSocketResponse(compress=False, max_msg_size=2 * CHUNK_SIZE, timeout=1.0)
        await websocket.prepare(request)
        if (connection := request.get_extra_info("socket")) is not None:
            enable_keepalive(connection)
        with suppress(ConnectionError):
            async with abort_on_disconnect(connection):
                while first := await WebSocketTunnelStream(websocket).read():
                    client = WebSocketTunnelStream(websocket, first)
                    async with self.connect_local() as server:
                        await relay_streams(client, server)
                    await client.wait_for_both_eofs()
        await websocket.close()
        return websocket


@asynccontextmanager
async def run_tunnel_server(
    settings: DaemonSettings,
    containers: ContainerManager,
    execs: ExecManager,
    routes: Iterable[web.RouteDef],
    audit: AuditLog | None,
) -> AsyncIterator[NodeTunnelServer]:
    """Run a tunnel server for the duration of the block. `routes` is the whole Engine API, which is filtered here."""

    @web.middleware
    async def restrict_to_tasks(request: web.Request, handler: Handler) -> web.StreamResponse:
        caller.set_caller(caller.caller_from_headers(request.headers))
        if (name := request.match_info.get("id")) is not None:
            _check_task_container(containers, execs, request, name)
        response = await handler(request)
        if (
            request.path.endswith(LIST_ENDPOINT.split()[1])
            and isinstance(response, web.Response)
            and response.status == 200
        ):
            listed = msgspec.json.decode(response.text or "[]")
            return json_response([container for container in listed if TASK_LABEL in container["Labels"]])
        return response

    unrestricted = settings.managers_reach == "all"
    app = create_api_app(
        [route for route in routes if has_route_flag(f"{route.method} {route.path}", TUNNEL)], audit=audit
    )
    app.middlewares.append(_adopt_caller if unrestricted else restrict_to_tasks)
    runner = create_api_runner(app)
    await runner.setup()
    try:
        yield NodeTunnelServer(runner)
    finally:
        await http.shutdown_server(runner)


@web.middleware
async def _adopt_caller(request: web.Request, handler: Handler) -> web.StreamResponse:
    caller.set_caller(caller.caller_from_headers(request.headers))
    return await handler(request)


def _check_task_container(containers: ContainerManager, execs: ExecManager, request: web.Request, name: str) -> None:
    """Raise Forbidden unless the container or exec belongs to a task, or NotFound if it does not exist."""
    resource = request.match_info.route.resource
    is_exec = resource is not None and "/exec/{id}" in resource.canonical
    container = execs.get(name).container if is_exec else containers.get(name)
    if TASK_LABEL not in container.labels:
        raise Forbidden(
            f"container {name} does not belong to a task: run the command on the node that has the container",
            ("container", name),
        )
