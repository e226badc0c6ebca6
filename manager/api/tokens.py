"""Endpoints for admins to list, add and revoke user tokens, and for the local node to manage dashboard sessions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.errors import Conflict, InvalidArgument, NotFound, Unauthorized
from common.model import EPOCH, Credential, Token, User
from common.model.base import Spec
from common.model.feature_gates import TOKENS
from common.model.user import TOKEN
from common.protocol import users_api
from manager.api import serializers
from manager.api.context import Endpoints
from manager.api.users import DEFAULT_CREDENTIAL_LIFETIME, PATH, IssuedCredential, check_lifetime, check_locally_managed
from manager.state import user_credentials
from manager.state.lookup import require_object
from manager.store.base import Change, Put, View
from manager.validation.version_skew import check_managers_support, find_outdated_manager

_TOKEN_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_. -]{0,62}")


class CreateTokenRequest(Spec, frozen=True, kw_only=True):
    """A request to create a token. `expires` is its lifetime in seconds."""

    name: str = ""
    expires: int = DEFAULT_CREDENTIAL_LIFETIME


class TokensApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/{{name}}/tokens", self.list),
            web.post(f"{PATH}/{{name}}/tokens", self.add),
            web.delete(f"{PATH}/{{name}}/tokens/{{id}}", self.revoke),
            web.post(users_api.DASHBOARD_TOKEN_PATH, self.create_session),
            web.delete(users_api.DASHBOARD_TOKEN_PATH, self.revoke_session),
        ]

    async def list(self, request: web.Request) -> web.Response:
        user = user_credentials.prune_sessions(
            require_object(self._context.view, User, request.match_info["name"]), datetime.now(UTC)
        )
        return http.json_response(
            [_credential_json(kind, known) for kind, known in user_credentials.iter_credentials(user)]
        )

    async def add(self, request: web.Request) -> web.Response:
        wish = await http.read_json(request, CreateTokenRequest)
        if not _TOKEN_NAME_PATTERN.fullmatch(wish.name):
            raise InvalidArgument(
                f"invalid name of a token {wish.name[:100]!r}: letters, digits, spaces and _.- after a letter or digit, at most 63"
            )
        check_lifetime(wish.expires)
        token, now = users_api.new_token(), datetime.now(UTC)
        made = Token(
            digest=users_api.credential_digest(token.encode()),
            until=now + timedelta(seconds=wish.expires),
            name=wish.name,
            created_at=now,
        )

        def build(view: View) -> tuple[Sequence[Change], User]:
            user = require_object(view, User, request.match_info["name"])
            check_locally_managed(user)
            if any(one.name == wish.name and one.kind == TOKEN for one in user.tokens):
                raise Conflict(
                    f"user {user.spec.name} has a token {wish.name} already: revoke it, or take another name"
                )
            if len(user.tokens) >= user_credentials.MAX_TOKENS:
                raise Conflict(
                    f"user {user.spec.name} has {user_credentials.MAX_TOKENS} tokens, and no more are possible: revoke one"
                )
            check_managers_support(view, TOKENS, "further tokens of users")
            return [Put(replace(user, tokens=[*user.tokens, made]))], user

        user = await self._context.transact(build)
        return http.json_response(IssuedCredential(id=user.id, token=token, until=made.until), 201)

    async def revoke(self, request: web.Request) -> web.Response:
        id = request.match_info["id"]

        def build(view: View) -> tuple[Sequence[Change], None]:
            user = require_object(view, User, request.match_info["name"])
            found = [known for _, known in user_credentials.iter_credentials(user) if known.id == id]
            if not found:
                raise NotFound(
                    f"user {user.spec.name} has no token {id}: `shoal user tokens {user.spec.name}` shows them"
                )
            return [Put(user_credentials.revoke_credential(user, found[0].digest, datetime.now(UTC)))], None

        return await self._commit_and_respond(build)

    # -- endpoints for the local node

    async def create_session(self, request: web.Request) -> web.Response:
        """Exchange a user's credential for a dashboard session token."""
        asked = await http.read_json(request, users_api.DashboardTokenRequest)
        token = users_api.new_token()

        def build(view: View) -> tuple[Sequence[Change], users_api.DashboardToken]:
            user, source = _authenticate(view, asked)
            if find_outdated_manager(view, TOKENS) or (isinstance(source, Token) and source.kind != TOKEN):
                return [], users_api.DashboardToken()
            made = user_credentials.new_dashboard_token(
                source, users_api.credential_digest(token.encode()), datetime.now(UTC)
            )
            after = user_credentials.with_session(user, made, datetime.now(UTC))
            return [Put(after)], users_api.DashboardToken(token)

        caller.set_caller(caller.DAEMON)  # users are not allowed to modify their own records
        return http.json_response(await self._context.transact(build))

    async def revoke_session(self, request: web.Request) -> web.Response:
        """Revoke a dashboard session token. Long-lived credentials are not affected."""
        asked = await http.read_json(request, users_api.DashboardTokenRequest)

        def build(view: View) -> tuple[Sequence[Change], None]:
            user, shown = _authenticate(view, asked)
            is_session = isinstance(shown, Token) and shown.kind != TOKEN
            return [
                Put(user_credentials.revoke_credential(user, shown.digest, datetime.now(UTC)))
            ] if is_session else [], None

        caller.set_caller(caller.DAEMON)
        return await self._commit_and_respond(build)


def _authenticate(view: View, asked: users_api.DashboardTokenRequest) -> tuple[User, Credential]:
    """Return the user and the credential that the request presents. Raises Unauthorized."""
    if (user := view.get(User, asked.user)) and (shown := user_credentials.find_credential(user, asked.digest)):
        return user, shown
    raise Unauthorized("this token is no user's of the cluster any more")


def _credential_json(kind: str, known: Credential) -> serializers.Json:
    """Serialize a credential without its digest."""
    named = known if isinstance(known, Token) else Token(digest=known.digest, until=known.until)
    times = {"CreatedAt": named.created_at, "UsedAt": known.used}
    plain = {"ID": known.id, "Name": named.name, "Kind": kind, "Until": known.until}
    return plain | {name: at for name, at in times.items() if at != EPOCH}
