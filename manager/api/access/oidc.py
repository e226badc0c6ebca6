"""OIDC sign-in. Sessions are refreshed with the provider while in use, so that changes to a user's access take effect."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import structlog
from aiohttp import web
from msgspec.structs import replace
from yarl import URL

from common.api import http
from common.auth.oidc_groups import parse_group_mapping
from common.errors import Conflict, Forbidden, Unavailable
from common.identity.certificate import parse_pem_bundle
from common.identity.tls import PeerIdentity
from common.ids import random_object_id
from common.model import Cluster, Token, User, UserSpec
from common.model.user import DASHBOARD, LOGIN
from common.protocol import users_api
from common.settings import DaemonSettings
from manager.api.access.oidc_sessions import OidcSessions, require_role
from manager.api.access.users import require_cluster_with_ca
from manager.auth.ca.authority import issue_certificate
from manager.auth.ca.user_certificates import record_issuing_root
from manager.auth.oidc.provider import OidcIdentity, OidcProvider
from manager.context import Context
from manager.state.access import user_credentials
from manager.state.access.domain_sessions import choose_session_scope, without_ended_sessions
from manager.store.base import Change, PutObject, StoreView

MAX_CONCURRENT_REQUESTS = 8  # concurrent requests to the provider
CERTIFICATE_LIFETIME = timedelta(days=30)  # upper limit for a session that is in regular use
_USERNAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9_.@+-]{0,99}")
log = structlog.get_logger()


class OidcApi:
    def __init__(self, context: Context, settings: DaemonSettings) -> None:
        self._context = context
        self._provider = OidcProvider(settings) if settings.oidc_issuer else None
        self._group_grants = [*map(parse_group_mapping, settings.oidc_groups)]
        self._request_slots = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        self._sessions = OidcSessions(context, self._provider, self._group_grants, self._request_slots)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(users_api.PROVIDER_PATH, self.get_provider),
            web.post(users_api.PROVIDER_PATH, self.sign_in),
            web.post(users_api.CREDENTIAL_USE_PATH, self.record_credential_use),
        ]

    async def get_provider(self, _: web.Request) -> web.Response:
        if self._provider is None:
            return http.json_response(users_api.OidcProviderInfo())
        name = URL(self._provider.issuer).host or ""
        return http.json_response(users_api.OidcProviderInfo(await self._provider.authorization_url(), name))

    async def sign_in(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, users_api.SignInRequest)
        if self._provider is None:
            raise Unavailable("single sign-on is not configured on this manager: start shoald with --oidc-issuer")
        async with self._request_slots:
            identity = await self._provider.redeem_code(body.code, body.verifier, body.redirect, body.nonce)
        user = self._resolve_user(self._context.store.view(), identity, random_object_id())
        cluster = require_cluster_with_ca(self._context.store.view()) if body.csr else None
        session, response = await self._issue_session(user, body, cluster)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = self._resolve_user(view, identity, user.id)
            if current.id != user.id and body.csr:
                raise Conflict("this user was created by a concurrent sign-in: try again")
            sealed = self._context.vault.seal(current.id, identity.refresh.encode()) if identity.refresh else b""
            stored = replace(session, refresh=sealed, scope=choose_session_scope(view, body.domain_id))
            current = without_ended_sessions(view, current)
            current = user_credentials.with_login_session(current, stored, datetime.now(UTC))
            current = replace(current, refresh=sealed or current.refresh)
            if cluster is not None:
                current = record_issuing_root(current, session, cluster)
            return [PutObject(current)], None

        await self._context.transact(build)
        log.info("user signed in", user=user.spec.name, role=user.spec.role, by=session.kind)
        return http.json_response(response)

    async def _issue_session(
        self, user: User, body: users_api.SignInRequest, cluster: Cluster | None
    ) -> tuple[Token, users_api.SignInResponse]:
        """Issue a certificate from the CA of `cluster`, or a token if that is None."""
        now, token, certificate = datetime.now(UTC), "", ""
        if cluster is not None:
            holder = PeerIdentity(user.id, users_api.USER_OU, cluster.id)
            certificate = await issue_certificate(cluster, self._context.vault, body.csr, holder, CERTIFICATE_LIFETIME)
            digest = users_api.credential_digest(parse_pem_bundle(certificate)[0])
        else:
            token = users_api.new_session_token(at_domain=bool(body.domain_id))
            digest = users_api.token_digest(token, at_domain=bool(body.domain_id))
        kind = LOGIN if body.csr else DASHBOARD
        session = Token(
            digest=digest,
            expires_at=now + user_credentials.SESSION_LIFETIME,
            last_used_at=now,
            kind=kind,
            created_at=now,
        )
        return session, users_api.SignInResponse(user.spec.name, token, certificate)

    def _resolve_user(self, view: StoreView, identity: OidcIdentity, id: str) -> User:
        """Return the user record as it should be after sign-in. `id` is used for a first-time user. Raises Forbidden, Conflict."""
        assert self._provider is not None
        role, stacks = require_role(self._group_grants, identity)
        for user in view.all(User):
            if (user.issuer, user.subject) == (self._provider.issuer, identity.subject):
                return replace(user, spec=replace(user.spec, role=role, stacks=stacks))
        name = identity.name.lower()
        if not _USERNAME_PATTERN.fullmatch(name):
            raise Forbidden(f"invalid user name {identity.name!r}: choose another claim with --oidc-name-claim")
        if view.find(User, "name", name):
            raise Conflict(
                f"user name {name} is already taken: an admin must remove that user or choose another --oidc-name-claim"
            )
        spec = UserSpec(name=name, role=role, stacks=stacks)
        return User(id=id, spec=spec, issuer=self._provider.issuer, subject=identity.subject)

    async def record_credential_use(self, request: web.Request) -> web.Response:
        report = await http.read_json(request, users_api.CredentialUseReport)
        await self._sessions.record_use(report.digests)
        return http.empty_response()
