"""Runs the Engine API server: sockets, middleware and versioned routing. The endpoints have their own modules.

As in Docker, every route is served both at "/" and under a "/v<version>" prefix. The server listens on UNIX sockets, and on TCP
only with TLS and client authentication.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http, unauthenticated
from common.api.http_connection import is_anonymous
from common.errors import Conflict, Unavailable
from common.settings import DaemonSettings, group_id
from common.text.addresses import split_address
from common.version import VERSION as PACKAGE_VERSION
from common.web import dashboard, origin_checks
from worker.api.access.audit import AuditLog
from worker.api.access.auth import authenticate_unix_peer
from worker.api.domain.failed_sign_ins import FailedSignInLimit
from worker.api.domain.gate import DomainGate, add_domain_headers
from worker.api.transport.connections import ConnectionLimitRunner
from worker.api.transport.tls import ApiTls
from worker.api.versions.negotiation import MAX_API_VERSION
from worker.api.versions.paths import VersionPrefixResource
from worker.api.versions.serving import versioned_handler

log = structlog.get_logger()
SERVER_HEADER = f"Shoal/{PACKAGE_VERSION} (linux)"


def create_api_app(
    routes: Iterable[web.RouteDef],
    authenticate: Middleware = authenticate_unix_peer,
    audit: AuditLog | None = None,
    public_endpoints: Middleware | None = None,
    domain_gate: DomainGate | None = None,
) -> web.Application:
    """Build the application, with each route under "/" and "/v{version}". `public_endpoints` runs before `authenticate`."""
    app = http.create_http_application()
    if domain_gate is not None:
        app.middlewares.append(domain_gate.check_request)
        app.on_response_prepare.append(add_domain_headers)
    if public_endpoints is not None:
        app.middlewares.append(public_endpoints)
        app.on_response_prepare.append(dashboard.add_security_headers)
    app.middlewares.extend([origin_checks.reject_cross_origin, authenticate, unauthenticated.admit_request])
    app.middlewares.insert(0, FailedSignInLimit().limit_failures)
    if audit is not None:
        app.middlewares.insert(0, audit.record_request)
    for route in routes:
        app.router.add_route(route.method, route.path, versioned_handler(route))
    app.router.register_resource(VersionPrefixResource(app.router))
    app.on_response_prepare.append(_add_headers)
    return app


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers["Api-Version"] = MAX_API_VERSION
    response.headers["Ostype"] = "linux"
    if not is_anonymous(request):
        response.headers["Server"] = SERVER_HEADER
    response.headers.setdefault("Docker-Experimental", "false")  # clients read it from the ping response


def create_api_runner(app: web.Application) -> web.AppRunner:
    return http.create_http_runner(app, ConnectionLimitRunner, auto_decompress=False)


@asynccontextmanager
async def serve_api(
    app: web.Application, settings: DaemonSettings, tls: ApiTls | None = None
) -> AsyncIterator[web.AppRunner]:
    """Listen on every configured host during the block. `tls` is used for the TCP hosts."""
    runner = create_api_runner(app)
    await runner.setup()
    files: dict[Path, os.stat_result] = {}
    listeners: list[socket.socket] = []
    try:
        for host in settings.hosts or [f"unix://{settings.socket}"]:
            try:
                if host.startswith("unix://"):
                    path = Path(host.removeprefix("unix://"))
                    await _listen_unix(runner, path, settings.group)
                    files[path] = path.stat()
                else:
                    listeners += await _tcp_sockets(host)
            except OSError as error:
                raise Unavailable(f"cannot listen on {host}: {os.strerror(error.errno or errno.EIO)}") from None
            log.info("listening", host=host)
        async with asyncio.TaskGroup() as group:
            accept_tasks = [
                group.create_task(accept_tls_connections(runner, sock, tls)) for sock in listeners if tls is not None
            ]
            yield runner
            for task in accept_tasks:
                task.cancel()
    finally:
        for sock in listeners:
            sock.close()
        await http.shutdown_server(runner)
        for path, file in files.items():
            _unlink_unless_replaced(path, file)


def _unlink_unless_replaced(path: Path, file: os.stat_result) -> None:
    """A dockerd that starts later replaces a socket at its own path."""
    with suppress(FileNotFoundError):
        if os.path.samestat(path.stat(), file):
            path.unlink()


async def accept_tls_connections(runner: web.AppRunner, sock: socket.socket, tls: ApiTls) -> None:
    """Accept TLS connections until canceled. Early clients wait until the server has its certificate."""
    await tls.ready.wait()
    async with unauthenticated.serve_tls(runner, sock, tls.context, unauthenticated.MAX_TOKEN_REQUEST_HEAD):
        await asyncio.get_running_loop().create_future()


async def _tcp_sockets(host: str) -> list[socket.socket]:
    """Create one listening socket for each address that the host resolves to. Raises OSError."""
    name, port = split_address(host.removeprefix("tcp://"))
    infos = await asyncio.get_running_loop().getaddrinfo(
        name, int(port), type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    return [
        socket.create_server(address[:2], family=family, backlog=http.BACKLOG)
        for family, address in dict.fromkeys((family, address) for family, _, _, _, address in infos)
    ]


async def _listen_unix(runner: web.AppRunner, path: Path, group: str) -> None:
    """Listen on a UNIX socket. Raises Conflict if another daemon is using it, and OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if await asyncio.to_thread(_is_listening, path):
        raise Conflict(
            f"another daemon is already listening on unix://{path}: stop it, or choose another socket with --hosts"
        )
    path.unlink(missing_ok=True)
    await http.listen_unix(runner, path)
    if (gid := group_id(group)) is not None:
        os.chown(path, -1, gid)
        path.chmod(0o660)


def _is_listening(path: Path) -> bool:
    """Return whether a process listens on the socket. A stale socket from a killed daemon refuses connections."""
    with socket.socket(socket.AF_UNIX) as client:
        try:
            client.connect(str(path))
        except OSError:
            return False
        return True
