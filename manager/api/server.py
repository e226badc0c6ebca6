"""The manager's two HTTP servers: a UNIX socket for the local daemon and a TLS port for other nodes.

manager/auth/ca/authorizer.py authorizes requests on the TLS port.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import structlog
from aiohttp import web

from common.api import http
from common.api.response_masking import mask_failure_summaries, mask_for_viewer
from common.api.unauthenticated import serve_tls
from common.auth import caller, route_policy
from common.auth.caller import FORWARDED_HEADER
from common.errors import Unavailable
from common.identity.manager_start import DAEMON_TOKEN_HEADER
from common.identity.tls import NodeTlsContexts
from common.protocol.checkup import CLUSTER_CHECKUP_PATH
from common.text.addresses import split_address
from manager.api.access.private_values import PrivateValues
from manager.api.cluster.ca import NodeCertificateApi
from manager.auth.ca.authorizer import PeerAuthorizer
from manager.context import Context
from manager.state.access import audit
from manager.state.vault import Vault
from manager.store.base import Store

_LOCAL_API_PREFIX = "/shoal/v1/"  # requests from the local daemon need no quorum
_GUARD: web.AppKey[PeerAuthorizer] = web.AppKey("guard", PeerAuthorizer)
log = structlog.get_logger()


def create_local_app(routes: Iterable[web.RouteDef], store: Store, vault: Vault | None = None) -> web.Application:
    """Build the application for the UNIX socket. GET requests outside /shoal/v1/ are linearizable."""

    @web.middleware
    async def read_barrier(request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if request.method == "GET" and not request.path.startswith(_LOCAL_API_PREFIX):
            await store.barrier()
        return await handler(request)

    @web.middleware
    async def mask_response(request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if FORWARDED_HEADER in request.headers and caller.current_caller().role == caller.VIEW:
            return await mask_for_viewer(request, handler, values.read)
        return await mask_failure_summaries(request, handler, values.read)

    values = PrivateValues(store, vault)
    app = http.create_http_application()
    app.middlewares.extend([authorize_caller, read_barrier, mask_response])
    app.router.add_routes([*values.routes(), *routes])
    return app


@web.middleware
async def authorize_caller(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Identify the caller and start an audit record. For forwarded user requests, check permissions.

    Requests that the node itself makes on a user's behalf are not restricted. Raises Forbidden.
    """
    user = caller.caller_from_headers(request.headers)
    caller.set_caller(user)
    audit.set_audit_action(f"{request.method} {request.path}")
    if FORWARDED_HEADER not in request.headers:
        return await handler(request)
    resource = request.match_info.route.resource
    if resource is not None:
        route_policy.check_route_access(user, request.method, resource.canonical)
    return await handler(request)


@asynccontextmanager
async def serve(app: web.Application, path: Path) -> AsyncIterator[None]:
    """Serve `app` on the UNIX socket `path`, accessible only to the current user, while the context is open."""
    runner = http.create_http_runner(app, handler_cancellation=True)
    await runner.setup()
    try:
        path.unlink(missing_ok=True)
        await http.listen_unix(runner, path)
        yield
    finally:
        await http.shutdown_server(runner)
        path.unlink(missing_ok=True)


def create_peer_app(routes: Iterable[web.RouteDef], context: Context, cluster_id: str) -> web.Application:
    """Build the application for the TLS port: `routes` and the CA endpoints, behind the authorization guard."""

    @web.middleware
    async def mask_findings(request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if request.path == CLUSTER_CHECKUP_PATH:  # the other responses on this port are not for users
            return await mask_failure_summaries(request, handler, values.read)
        return await handler(request)

    values = PrivateValues(context.store, context.vault)
    app = http.create_http_application()
    app[_GUARD] = guard = PeerAuthorizer(context.store, cluster_id)
    app.middlewares.extend([guard.authorize_request, mask_findings])
    app.router.add_routes([*NodeCertificateApi(context).routes(), *routes])
    return app


def add_daemon_token(app: web.Application, token: str) -> None:
    """Name the daemon that started this manager in each response, so that the daemon can distinguish it from a clone."""

    async def add_header(_: web.Request, response: web.StreamResponse) -> None:
        response.headers[DAEMON_TOKEN_HEADER] = token

    app.on_response_prepare.append(add_header)


@asynccontextmanager
async def serve_peers(app: web.Application, listen: str, tls: NodeTlsContexts) -> AsyncIterator[None]:
    """Serve `app` on `listen` (host:port) while the context is open. Raises Unavailable if the address cannot be bound.

    If the authorizer's background task fails, the body of the `async with` is canceled, as in a TaskGroup.
    """
    host, port = split_address(listen)
    runner = http.create_http_runner(app, handler_cancellation=True, auto_decompress=False)
    await runner.setup()
    try:
        try:
            socket = http.listen_tcp(host, int(port))
        except OSError as error:
            reason = os.strerror(error.errno) if error.errno else str(error)
            raise Unavailable(f"cannot listen on {listen} for cluster traffic: {reason}") from None
        async with serve_tls(runner, socket, tls.server), asyncio.TaskGroup() as group:
            log.info("listening for node connections", address=listen)
            guard_task = group.create_task(app[_GUARD].abort_revoked_requests(), name="guard")
            yield
            guard_task.cancel()
    finally:
        await http.shutdown_server(runner)
