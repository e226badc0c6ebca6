"""Serves the dashboard's static files and login, and proxies all other requests to the daemon.

The server is private to this user. It listens only on loopback, rejects foreign Host headers (DNS rebinding) and accepts a single
browser.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import msgspec
from aiohttp import web

from cli.api.errors import CliError
from cli.api.urls import STACKS_PATH as STACKS
from cli.dashboard.auth import DashboardBrowserAuth
from cli.dashboard.proxy import DaemonProxy
from common.api import http
from common.api.parse import parse_json
from common.auth import tickets
from common.errors import Forbidden, Unauthorized, Unavailable
from common.web import dashboard, origin_checks
from common.web.dashboard import PREFIX, TICKET_PATH

_LISTEN_ADDRESS = "127.0.0.1"
_TICKET_EXPIRED_MESSAGE = (
    "This link has expired or was already used. Stop `shoal dashboard` with Ctrl-C and run it again to get a new one."
)

Json = dict[str, Any]
DeploymentCompleter = Callable[[Json], tuple[Json, Mapping[str, str]]]


class DashboardLoginRequest(msgspec.Struct):
    """Carries the ticket from the dashboard URL."""

    ticket: str = ""


class DashboardServer:
    """Serves the dashboard to one browser.

    `session` describes the user and the daemon to the page. `complete` adds client-side data to a stack deployment, and returns
    the new body and extra headers.
    """

    def __init__(
        self,
        daemon: DaemonProxy,
        auth: DashboardBrowserAuth,
        files: Mapping[str, bytes],
        session: Json,
        complete: DeploymentCompleter,
    ) -> None:
        self._daemon = daemon
        self._auth = auth
        self._files = dashboard.StaticFiles(files)
        self._session_info = session
        self._complete_deployment = complete
        self._tickets = tickets.AuthTicketStore()

    @asynccontextmanager
    async def listen(self, port: int = 0) -> AsyncIterator[str]:
        """Listen on `port` and yield the login URL. Raises CliError if the port is in use."""
        runner = http.create_http_runner(
            self._create_app(), shutdown_timeout=0.2, handler_cancellation=True, auto_decompress=False
        )
        await runner.setup()
        try:
            try:
                await web.TCPSite(runner, _LISTEN_ADDRESS, port, backlog=http.BACKLOG).start()
            except (OSError, OverflowError) as error:
                reason = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else error
                raise CliError(f"cannot listen on {_LISTEN_ADDRESS}:{port}: {reason}. Choose another --port") from None
            host, bound_port = runner.addresses[0]
            yield f"http://{host}:{bound_port}{PREFIX}/#/enter?ticket={self._auth.ticket}"
        finally:
            await runner.cleanup()

    def _create_app(self) -> web.Application:
        app = http.create_http_application()
        app.middlewares.append(_check_host_middleware)
        app.on_response_prepare.append(dashboard.add_security_headers)
        app.router.add_routes(
            [
                web.get(f"{PREFIX}/session", self._require_auth(self._get_session_info)),
                web.post(f"{PREFIX}/session", self._login),
                web.post(TICKET_PATH, self._require_auth(self._issue_ticket)),
                web.route("*", f"{PREFIX}/{{own:exec/.*|project}}", self._require_auth(self._forward)),
                web.post(f"{STACKS}/{{name}}", self._require_auth(self._deploy)),
                web.get(PREFIX, self._serve_file),
                web.get(f"{PREFIX}/{{file:.*}}", self._serve_file),
                web.route("*", "/{path:.*}", self._require_auth(self._forward)),
            ]
        )
        return app

    def _require_auth(self, handler: http.Handler) -> http.Handler:
        """Wrap a handler so that it accepts only same-origin requests from the authenticated browser."""

        async def checked(request: web.Request) -> web.StreamResponse:
            origin_checks.check_origin(request.headers)
            if not self._auth.is_valid_session(self._session_token(request)):
                raise Unauthorized("this browser is not signed in: open the URL printed by `shoal dashboard`")
            if (key := tickets.write_ticket_key(request)) and not self._tickets.redeem(key):
                raise tickets.repeated_write_error()
            return await handler(request)

        return checked

    def _session_token(self, request: web.Request) -> str:
        return tickets.bearer_token(request) or self._tickets.redeem(tickets.ticket_key_from_request(request)).decode()

    async def _serve_file(self, request: web.Request) -> web.StreamResponse:
        name = request.match_info.get("file")
        return dashboard.redirect_to_dashboard() if name is None else await self._files.respond(request, name)

    async def _login(self, request: web.Request) -> web.StreamResponse:
        """Redeem the ticket for a session token. A browser that is already authenticated may reopen the URL."""
        origin_checks.check_origin(request.headers)
        session = tickets.bearer_token(request)
        if not self._auth.is_valid_session(session):
            session = self._auth.redeem_ticket((await http.read_json(request, DashboardLoginRequest)).ticket)
        if not session:
            raise Forbidden(_TICKET_EXPIRED_MESSAGE)
        return http.json_response({"token": session})

    async def _issue_ticket(self, request: web.Request) -> web.StreamResponse:
        ticket, key = tickets.new_auth_ticket(request.query.get("for", ""))
        self._tickets.add(key, tickets.bearer_token(request).encode())
        return http.json_response({"ticket": ticket})

    async def _get_session_info(self, request: web.Request) -> web.StreamResponse:
        return http.json_response(self._session_info)

    async def _deploy(self, request: web.Request) -> web.StreamResponse:
        """Forward a deployment with the user's registry credentials added, so that the page never sees them."""
        deployment = parse_json(await request.read(), Json)
        try:
            body, headers = await asyncio.to_thread(self._complete_deployment, deployment)
        except CliError as error:
            raise Unavailable(error.message) from None
        return await self._daemon.forward(request, msgspec.json.encode(body), **headers)

    async def _forward(self, request: web.Request) -> web.StreamResponse:
        return await self._daemon.forward(request)


@web.middleware
async def _check_host_middleware(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    origin_checks.check_loopback_host_header(request.headers)
    return await handler(request)
