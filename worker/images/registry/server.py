"""Runs the HTTP server of the cluster registry on this node.

On loopback it requires no authentication, as Docker clients expect of localhost, but rejects requests from web pages, from
unprivileged accounts (local_accounts.py) and for project files. Other addresses require TLS and credentials. If an address is in use,
binding is retried in the background. The daemon's own requests arrive on a UNIX socket that only root can open, and name the user for
whom they are made.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http, unauthenticated
from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.errors import InvalidArgument
from common.net.registry_address import ListenAddress, local_registry_domain, registry_listen_addresses
from common.settings import DaemonSettings
from common.text.addresses import join_host_port
from common.web import origin_checks
from worker.images.registry.auth import CALLER_KEY, RegistryAuthenticator, deny_project_files
from worker.images.registry.errors import registry_error_middleware
from worker.images.registry.loopback import LISTEN_RETRY_DELAY, LoopbackListener, is_ipv6_missing, log_listen_failure
from worker.membership.authenticator import UserAuthenticator
from worker.network.services.registry_sockets import RegistrySockets

log = structlog.get_logger()


def create_registry_app(
    routes: Iterable[web.RouteDef], auth: RegistryAuthenticator | None = None, observers: Iterable[Middleware] = ()
) -> web.Application:
    """Build the application for a TCP address. Without `auth` it serves only local clients."""
    if auth is None:
        return _create_app(routes, observers, [origin_checks.loopback_only_middleware, deny_project_files])
    return _create_app(routes, observers, [auth.authenticate, unauthenticated.admit_request])


def _create_app(
    routes: Iterable[web.RouteDef], observers: Iterable[Middleware], access_checks: Iterable[Middleware]
) -> web.Application:
    """Build an application. The `observers` middlewares see every request."""
    app = http.create_http_application()
    app.middlewares[:0] = observers
    app.middlewares.append(registry_error_middleware)
    app.middlewares.extend(access_checks)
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
    user = request.get(CALLER_KEY) or Caller(address=request.remote or "")
    caller.set_caller(user if request.method not in ("GET", "HEAD") or user.role == DEPLOY else caller.DAEMON)
    return await handler(request)


@web.middleware
async def _trust_daemon(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Accept the caller that the local daemon names."""
    request[CALLER_KEY] = caller.caller_from_headers(request.headers)
    return await handler(request)


async def _add_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers["Docker-Distribution-API-Version"] = "registry/2.0"
    response.headers["X-Content-Type-Options"] = "nosniff"


async def serve_registry(
    routes: list[web.RouteDef],
    settings: DaemonSettings,
    observers: Iterable[Middleware],
    users: UserAuthenticator | None,
    sockets: RegistrySockets,
    is_port_assigned: Callable[[int], bool],
    loopback_checks: Sequence[Middleware] = (),
) -> None:
    """Listen on all configured addresses until canceled."""
    async with asyncio.TaskGroup() as group:
        if local_registry_domain(settings.registry):
            app = _create_app(routes, observers, [_trust_daemon])
            group.create_task(_listen_for_daemon(app, settings.registry_socket), name="registry socket")

        for address in registry_listen_addresses(settings.registry_listeners):
            if address.is_loopback:
                app = create_registry_app(routes, None, observers)
                app.middlewares.extend(loopback_checks)
                listen = _listen_on_loopback(app, address, sockets, is_port_assigned)
            else:
                app = create_registry_app(routes, RegistryAuthenticator(settings.registry_users, users), observers)
                listen = _listen_with_tls(app, address, server_ssl_context(settings))
            group.create_task(listen, name=f"registry {address.port}")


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


async def _listen_for_daemon(app: web.Application, path: Path) -> None:
    async with app_runner(app) as runner:
        path.unlink(missing_ok=True)
        await http.listen_unix(runner, path)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            path.unlink(missing_ok=True)


async def _listen_on_loopback(
    app: web.Application, address: ListenAddress, sockets: RegistrySockets, is_port_assigned: Callable[[int], bool]
) -> None:
    async with app_runner(app) as runner:
        assert runner.server is not None
        await LoopbackListener(runner.server, address, sockets, is_port_assigned).run()


async def _listen_with_tls(app: web.Application, address: ListenAddress, tls: ssl.SSLContext) -> None:
    [host] = address.hosts
    async with app_runner(app) as runner:
        listener = await _bind_when_free(host, address.port)
        if listener is None:
            return
        async with unauthenticated.serve_tls(runner, listener, tls):
            log.info("serving the registry", address=join_host_port(host, address.port))
            await asyncio.get_running_loop().create_future()


async def _bind_when_free(host: str, port: int) -> socket.socket | None:
    """Return a listening socket, or None if `host` is an IPv6 address that this node cannot use."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    warned = False
    while True:
        try:
            return socket.create_server((host, port), family=family, backlog=http.BACKLOG)
        except OSError as error:
            if is_ipv6_missing(error, host):
                return None
            if not warned:
                log_listen_failure(error, host, port)
            warned = True
        await asyncio.sleep(LISTEN_RETRY_DELAY)
