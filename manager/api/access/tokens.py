"""Endpoints for admins to list, add and revoke user tokens, and for the local node to manage dashboard sessions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import timestamp_json
from common.auth import caller
from common.errors import Conflict, InvalidArgument, NotFound, Unauthorized
from common.model import EPOCH, Credential, Token, User
from common.model.base import Spec
from common.model.user import TOKEN
from common.protocol import users_api
from common.responses.users import CredentialJson
from manager.api.access.users import (
    DEFAULT_CREDENTIAL_LIFETIME,
    PATH,
    IssuedCredential,
    check_credential_lifetime,
    check_locally_managed,
)
from manager.api.base import Endpoints
from manager.state.access import user_credentials
from manager.state.access.domain_sessions import choose_session_scope, without_ended_sessions
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView

_TOKEN_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_. -]{0,62}")


class CreateTokenRequest(Spec, frozen=True, kw_only=True):
    """A request to create a token. `expires` is its lifetime in seconds."""

    name: str = ""
    expires: int = DEFAULT_CREDENTIAL_LIFETIME


class UserTokensApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/{{name}}/tokens", self.list),
            web.post(f"{PATH}/{{name}}/tokens", self.add),
            web.delete(f"{PATH}/{{name}}/tokens/{{id}}", self.revoke),
            web.post(users_api.DASHBOARD_TOKEN_PATH, self.create_session),
            web.delete(users_api.DASHBOARD_TOKEN_PATH, self.revoke_session),
        ]

    async def list(self, request: web.Request) -> web.Response:
        view = self._context.view
        user = without_ended_sessions(view, require_object(view, User, request.match_info["name"]))
        user = user_credentials.prune_login_sessions(user, datetime.now(UTC))
        return http.json_response(
            [_credential_json(kind, credential) for kind, credential in user_credentials.iter_credentials(user)]
        )

    async def add(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, CreateTokenRequest)
        if not _TOKEN_NAME_PATTERN.fullmatch(body.name):
            raise InvalidArgument(
                f"invalid token name {body.name[:100]!r}: use up to 63 letters, digits, spaces and _.-, starting with a letter or digit"
            )
        check_credential_lifetime(body.expires)
        token, now = users_api.new_user_token(), datetime.now(UTC)
        record = Token(
            digest=users_api.credential_digest(token.encode()),
            expires_at=now + timedelta(seconds=body.expires),
            name=body.name,
            created_at=now,
        )

        def build(view: StoreView) -> tuple[Sequence[Change], User]:
            user = without_ended_sessions(view, require_object(view, User, request.match_info["name"]))
            check_locally_managed(user)
            if any(other.name == body.name and other.kind == TOKEN for other in user.tokens):
                raise Conflict(
                    f"user {user.spec.name} already has a token named {body.name}: revoke it or choose another name"
                )
            if len(user.tokens) >= user_credentials.MAX_TOKENS:
                raise Conflict(
                    f"user {user.spec.name} has reached the limit of {user_credentials.MAX_TOKENS} tokens: revoke one first"
                )
            return [PutObject(replace(user, tokens=[*user.tokens, record]))], user

        user = await self._context.transact(build)
        return http.json_response(IssuedCredential(id=user.id, token=token, until=record.expires_at), 201)

    async def revoke(self, request: web.Request) -> web.Response:
        id = request.match_info["id"]

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            user = require_object(view, User, request.match_info["name"])
            matches = [credential for _, credential in user_credentials.iter_credentials(user) if credential.id == id]
            if not matches:
                raise NotFound(
                    f"user {user.spec.name} has no token {id}: list tokens with `shoal user tokens {user.spec.name}`"
                )
            return [PutObject(user_credentials.revoke_credential(user, matches[0].digest, datetime.now(UTC)))], None

        return await self._commit_and_respond(build)

    # -- endpoints for the local node

    async def create_session(self, request: web.Request) -> web.Response:
        """Exchange a user's credential for a dashboard session token."""
        body = await http.read_json(request, users_api.DashboardTokenRequest)
        at_domain = bool(body.domain_id)
        token = users_api.new_session_token(at_domain=at_domain)
        digest = users_api.token_digest(token, at_domain=at_domain)

        def build(view: StoreView) -> tuple[Sequence[Change], users_api.DashboardToken]:
            user, source = _authenticate(view, body)
            if isinstance(source, Token) and source.kind != TOKEN:
                return [], users_api.DashboardToken()
            now = datetime.now(UTC)
            scope = choose_session_scope(view, body.domain_id)
            session = user_credentials.new_dashboard_token(source, digest, now, scope)
            updated = user_credentials.with_login_session(without_ended_sessions(view, user), session, now)
            return [PutObject(updated)], users_api.DashboardToken(token)

        caller.set_caller(caller.DAEMON)  # users are not allowed to modify their own records
        return http.json_response(await self._context.transact(build))

    async def revoke_session(self, request: web.Request) -> web.Response:
        """Revoke a dashboard session token. Long-lived credentials are not affected."""
        body = await http.read_json(request, users_api.DashboardTokenRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            user, credential = _authenticate(view, body)
            is_session = isinstance(credential, Token) and credential.kind != TOKEN
            return [
                PutObject(user_credentials.revoke_credential(user, credential.digest, datetime.now(UTC)))
            ] if is_session else [], None

        caller.set_caller(caller.DAEMON)
        return await self._commit_and_respond(build)


def _authenticate(view: StoreView, body: users_api.DashboardTokenRequest) -> tuple[User, Credential]:
    """Return the user and the credential that the request presents. Raises Unauthorized."""
    if (user := view.get(User, body.user)) and (credential := user_credentials.find_credential(user, body.digest)):
        return user, credential
    raise Unauthorized("the token is no longer valid")


def _credential_json(kind: str, credential: Credential) -> CredentialJson:
    """Serialize a credential without its digest."""
    token = (
        credential
        if isinstance(credential, Token)
        else Token(digest=credential.digest, expires_at=credential.expires_at)
    )
    fields: CredentialJson = {
        "ID": credential.id,
        "Name": token.name,
        "Kind": kind,
        "Until": timestamp_json(credential.expires_at),
    }
    if token.created_at != EPOCH:
        fields["CreatedAt"] = timestamp_json(token.created_at)
    if credential.last_used_at != EPOCH:
        fields["UsedAt"] = timestamp_json(credential.last_used_at)
    return fields
