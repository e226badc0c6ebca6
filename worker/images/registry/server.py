"""Runs the HTTP server of the cluster registry on this node.

On loopback it requires no authentication, as Docker clients expect of localhost, but rejects requests from web pages. Other
addresses require TLS and credentials. If an address is in use, binding is retried in the background, so that the node keeps
running without its registry.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager

import msgspec
import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http, unauthenticated
from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.errors import InvalidArgument
from common.net.registry_address import ListenAddress, registry_listen_addresses
from common.settings import DaemonSettings
from common.web import origin_checks
from worker.images.registry.auth import CALLER_KEY, RegistryAuthenticator
from worker.images.registry.errors import registry_error_middleware
from worker.membership.addresses import join_host_port
from worker.membership.authenticator import UserAuthenticator

log = structlog.get_logger()
LISTEN_RETRY_DELAY = 2.0  # seconds


def create_registry_app(
    routes: Iterable[web.RouteDef], auth: RegistryAuthenticator | None = None, observers: Iterable[Middleware] = ()
) -> web.Application:
    """Build the application. Without `auth` it serves only local clients. The `observers` middlewares see every request."""
    app = http.create_http_application()
    app.middlewares[:0] = observers
    app.middlewares.append(registry_error_middleware)
    app.middlewares.extend(
        [origin_checks.loopback_only_middleware]
        if auth is None
        else [auth.authenticate, unauthenticated.exempt_from_auth_timeout]
    )
    app.middlewares.append(_set_caller)
    app.router.add_routes(routes)
    app.on_response_prepare.append(_add_headers)
    return app


@web.middleware
async def _set_caller(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Set the current caller.

    Reads run as the daemon, so that cache updates are not attributed to a user. Deploy users keep their identity because their reads
    are restricted.
    """
    user = request.get(CALLER_KEY) or _delegated_caller(request) or Caller(address=request.remote or "")
    caller.set_caller(user if request.method not in ("GET", "HEAD") or user.role == DEPLOY else caller.DAEMON)
    return await handler(request)


def _delegated_caller(request: web.Request) -> Caller | None:
    """Return the deploy user on whose behalf the local daemon reads, if any. The header can only reduce permissions."""
    try:
        user = caller.caller_from_headers(request.headers)
    except (ValueError, msgspec.MsgspecError):
        raise InvalidArgument(f"invalid {caller.CALLER_HEADER} header: it is reserved for the local daemon") from None
    return user if user.role == DEPLOY and request.method in ("GET", "HEAD") else None


async def _add_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers["Docker-Distribution-API-Version"] = "registry/2.0"
    response.headers["X-Content-Type-Options"] = "nosniff"


async def serve_registry(
    routes: list[web.RouteDef],
    settings: DaemonSettings,
    observers: Iterable[Middleware],
    users: UserAuthenticator | None,
) -> None:
    """Listen on all configured addresses until canceled."""
    async with asyncio.TaskGroup() as group:
        for address in registry_listen_addresses(settings.registry):
            tls = None if address.is_loopback else server_ssl_context(settings)
            auth = None if address.is_loopback else RegistryAuthenticator(settings.registry_users, users)
            app = create_registry_app(routes, auth, observers)
            group.create_task(_listen(app, address, tls), name=f"registry {address.port}")


def server_ssl_context(settings: DaemonSettings) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(settings.registry_cert, settings.registry_key)
    except (ssl.SSLError, OSError) as error:
        raise InvalidArgument(f"failed to load the registry certificate and key: {error}") from None
    return context


@asynccontextmanager
async def app_runner(app: web.Application) -> AsyncIterator[web.AppRunner]:
    runner = http.create_http_runner(app, auto_decompress=False)
    await runner.setup()
    try:
        yield runner
    finally:
        await http.shutdown_server(runner)


async def _listen(app: web.Application, address: ListenAddress, tls: ssl.SSLContext | None) -> None:
    async with app_runner(app) as runner, AsyncExitStack() as stack:
        pending, warned = [*address.hosts], False

        async def start_listener(host: str) -> None:
            if tls is None:
                await web.TCPSite(runner, host, address.port, backlog=http.BACKLOG).start()
                return
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            sock = socket.create_server((host, address.port), family=family, backlog=http.BACKLOG)
            await stack.enter_async_context(unauthenticated.serve_tls(runner, sock, tls))

        while pending:
            pending = [host for host in pending if not await _try_listen(start_listener, host, address.port, warned)]
            warned = True
            if pending:
                await asyncio.sleep(LISTEN_RETRY_DELAY)
        await asyncio.get_running_loop().create_future()


async def _try_listen(start: Callable[[str], Awaitable[None]], host: str, port: int, warned: bool) -> bool:
    """Try to listen on an address, and return False if that should be retried."""
    try:
        await start(host)
    except OSError as error:
        if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT) and ":" in host:
            return True  # the host has no IPv6
        if not warned:
            reason = os.strerror(error.errno) if error.errno else str(error)
            log.warning(
                "failed to listen on registry address, retrying; set --registry to another address or to off",
                address=join_host_port(host, port),
                reason=reason,
            )
        return False
    log.info("serving the registry", address=join_host_port(host, port))
    return True
