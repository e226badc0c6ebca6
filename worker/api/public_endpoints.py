"""Serves the unauthenticated endpoints on tcp:// hosts: the `shoald --dashboard` files, dashboard session tokens, OIDC sign-in, and
tickets for browser requests that cannot carry headers.

The dashboard's files are not secret, so they are served before sign-in. The dashboard's API requests are authenticated normally, with
the user's token.
"""

from __future__ import annotations

from collections.abc import Mapping

import structlog
from aiohttp import web

from common.api import http, unauthenticated
from common.auth import tickets
from common.errors import Unavailable
from common.protocol.users_api import SignInRequest
from common.web import dashboard, origin_checks
from common.web.dashboard import PREFIX, SESSION_PATH, SIGN_IN_PATH, TICKET_PATH
from worker.membership.authenticator import UserAuthenticator

log = structlog.get_logger()


class UnauthenticatedEndpoints:
    """Serves the unauthenticated endpoints. Its middleware must run before authentication."""

    def __init__(self, users: UserAuthenticator, *, dashboard_enabled: bool = True) -> None:
        self._users = users
        self._handlers = {("GET", SIGN_IN_PATH): self._get_provider, ("POST", SIGN_IN_PATH): self._sign_in}
        self._files: Mapping[str, bytes] = {}
        self._dashboard_enabled = dashboard_enabled
        if not dashboard_enabled:
            return
        self._handlers |= {
            ("POST", TICKET_PATH): self._issue_ticket,
            ("POST", SESSION_PATH): self._create_session,
            ("DELETE", SESSION_PATH): self._delete_session,
        }
        try:
            self._files = dashboard.load_static_files()
        except Unavailable as error:
            log.warning("dashboard is unavailable", reason=error.message)

    @web.middleware
    async def dispatch(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if not request.secure:
            return await handler(request)
        if public_handler := self._handlers.get((request.method, request.path)):
            origin_checks.check_origin(request.headers)
            return await unauthenticated.close_if_unauthenticated(request, public_handler)
        if request.method == "GET" and self._is_file(request.path):
            return await unauthenticated.close_if_unauthenticated(request, self._serve_file)
        return await handler(request)

    def _is_file(self, path: str) -> bool:
        return (self._dashboard_enabled and path in (PREFIX, f"{PREFIX}/")) or path.removeprefix(
            f"{PREFIX}/"
        ) in self._files

    async def _serve_file(self, request: web.Request) -> web.StreamResponse:
        if not self._files:
            raise Unavailable(dashboard.NOT_BUILT_MESSAGE)
        if request.path == PREFIX:
            return dashboard.redirect_to_dashboard()
        return dashboard.static_file_response(self._files, request.path.removeprefix(f"{PREFIX}/"))

    async def _issue_ticket(self, request: web.Request) -> web.StreamResponse:
        ticket = await self._users.issue_ticket(tickets.bearer_token(request), request.query.get("for", ""))
        return http.json_response({"ticket": ticket})

    async def _create_session(self, request: web.Request) -> web.StreamResponse:
        return http.json_response({"token": await self._users.issue_dashboard_token(tickets.bearer_token(request))})

    async def _delete_session(self, request: web.Request) -> web.StreamResponse:
        await self._users.revoke_dashboard_token(tickets.bearer_token(request))
        return http.empty_response()

    async def _get_provider(self, _: web.Request) -> web.StreamResponse:
        return web.Response(body=await self._users.get_oidc_provider(), content_type="application/json")

    async def _sign_in(self, request: web.Request) -> web.StreamResponse:
        unauthenticated.check_body_size(request)
        await unauthenticated.read_body_with_timeout(request)
        return http.json_response(await self._users.sign_in(await http.read_json(request, SignInRequest)))
