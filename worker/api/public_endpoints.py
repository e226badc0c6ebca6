"""Serves the unauthenticated endpoints on tcp:// hosts: the `shoald --dashboard` files, dashboard session tokens, OIDC sign-in, and
tickets for browser requests that cannot carry headers.

The dashboard's files are not secret, so they are served before sign-in. The dashboard's API requests are authenticated normally, with
the user's token.
"""

from __future__ import annotations

import structlog
from aiohttp import web
from msgspec.structs import replace

from common.api import http, unauthenticated
from common.api.http_connection import mark_authenticated
from common.auth import caller, tickets
from common.errors import Forbidden, Unavailable
from common.model.dashboard_domain import DashboardDomain
from common.protocol.users_api import SignInRequest
from common.web import dashboard, origin_checks
from common.web.dashboard import PREFIX, SESSION_PATH, SIGN_IN_PATH, TICKET_PATH
from worker.api.domain.failed_sign_ins import ProviderQueue
from worker.api.domain.visit import find_domain_visit
from worker.membership.authenticator import AuthenticatedUser, UserAuthenticator

log = structlog.get_logger()


class UnauthenticatedEndpoints:
    """Serves the unauthenticated endpoints. Its middleware must run before authentication.

    `proxy_port` is the proxy's HTTPS port, at which browsers can also reach the dashboard's domain.
    """

    def __init__(self, users: UserAuthenticator, *, dashboard_enabled: bool = True, proxy_port: int = 443) -> None:
        self._users = users
        self._proxy_port = proxy_port
        self._provider_queue = ProviderQueue()
        self._handlers = {("GET", SIGN_IN_PATH): self._get_provider, ("POST", SIGN_IN_PATH): self._sign_in}
        self._static = dashboard.StaticFiles({})
        self._dashboard_enabled = dashboard_enabled
        if not dashboard_enabled:
            return
        self._handlers |= {
            ("POST", TICKET_PATH): self._issue_ticket,
            ("POST", SESSION_PATH): self._create_session,
            ("DELETE", SESSION_PATH): self._delete_session,
        }
        try:
            self._static = dashboard.StaticFiles(dashboard.load_static_files())
        except Unavailable as error:
            log.warning("dashboard is unavailable", reason=error.message)

    @web.middleware
    async def dispatch(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if not request.secure:
            return await handler(request)
        if public_handler := self._handlers.get((request.method, request.path)):
            origin_checks.check_origin(request.headers)
            return await public_handler(request)
        if request.method in ("GET", "HEAD") and self._is_file(request.path):
            return await self._serve_file(request)
        return await handler(request)

    def _is_file(self, path: str) -> bool:
        is_index = self._dashboard_enabled and path in (PREFIX, f"{PREFIX}/")
        return is_index or path.removeprefix(f"{PREFIX}/") in self._static.files

    async def _serve_file(self, request: web.Request) -> web.StreamResponse:
        if not self._static.files:
            raise Unavailable(dashboard.NOT_BUILT_MESSAGE)
        if request.path == PREFIX:
            return dashboard.redirect_to_dashboard()
        return await self._static.respond(request, request.path.removeprefix(f"{PREFIX}/"))

    async def _issue_ticket(self, request: web.Request) -> web.StreamResponse:
        await self._authenticate_bearer(request)  # before the query is parsed
        mark_authenticated(request)  # the user's write follows on this connection
        token = tickets.bearer_token(request)
        at_domain = find_domain_visit(request) is not None
        ticket = await self._users.issue_ticket(token, request.query.get("for", ""), at_domain=at_domain)
        return http.json_response({"ticket": ticket})

    async def _create_session(self, request: web.Request) -> web.StreamResponse:
        auth = await self._authenticate_bearer(request)
        visit = find_domain_visit(request)
        issued = await self._users.issue_dashboard_token(auth, visit.domain.id if visit else "")
        _name_user_in_audit_log(request, auth)
        return http.json_response({"token": issued or tickets.bearer_token(request)})

    async def _delete_session(self, request: web.Request) -> web.StreamResponse:
        auth = await self._authenticate_bearer(request)
        await self._users.revoke_dashboard_token(auth)
        _name_user_in_audit_log(request, auth)
        return http.empty_response()

    async def _authenticate_bearer(self, request: web.Request) -> AuthenticatedUser:
        at_domain = find_domain_visit(request) is not None
        return await self._users.authenticate_token(tickets.bearer_token(request), at_domain=at_domain)

    async def _get_provider(self, _: web.Request) -> web.StreamResponse:
        return web.Response(body=await self._users.get_oidc_provider(), content_type="application/json")

    async def _sign_in(self, request: web.Request) -> web.StreamResponse:
        unauthenticated.check_body_size(request)
        await unauthenticated.read_body_with_timeout(request)
        body = await http.read_json(request, SignInRequest)
        visit = find_domain_visit(request)
        if visit is None:
            return http.json_response(await self._users.sign_in(replace(body, domain_id="")))

        self._check_dashboard_sign_in(visit.domain, body)
        async with self._provider_queue.take_turn(request, visit.address):
            signed_in = await self._users.sign_in(replace(body, domain_id=visit.domain.id))
        caller.set_caller(caller.Caller(signed_in.name, role="", address=visit.address))  # for the audit log
        return http.json_response(signed_in)

    def _check_dashboard_sign_in(self, domain: DashboardDomain, body: SignInRequest) -> None:
        """Reject a code that the provider sent elsewhere. It may allow redirects to other ports or subdomains, which services control.

        The Host header is no evidence of the page's port, because whoever received the code can choose it.
        """
        page = body.redirect.removesuffix("index.html")
        own_pages = (f"{domain.url}{PREFIX}/", f"{domain.url}:{self._proxy_port}{PREFIX}/")
        if body.csr or page not in own_pages:
            raise Forbidden(f"only the dashboard can use single sign-on at this domain: open {domain.url}")


def _name_user_in_audit_log(request: web.Request, auth: AuthenticatedUser) -> None:
    if find_domain_visit(request):
        caller.set_caller(auth.as_caller(http.client_address(request)))
