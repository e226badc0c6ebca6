"""Records the use of credentials, and revalidates OIDC users with their provider while their sessions are in use.

A provider may revoke one session, keep only one refresh token per user, replace a token at each use, and treat the use of an old
one as theft. Therefore:

1. Each session is checked with its own refresh token. A rejection ends the sessions that have that token.
2. Only a session whose token was superseded takes over the user's newest one. If that is superseded too, all sessions end.
3. One manager at a time checks a user's sessions: the one that has set `User.refresh_started_at`. It also checks those that are
   used in the meantime.
4. A rotated token replaces every copy of the old one before anything else can fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial

import structlog
from msgspec.structs import replace

from common.auth.oidc_groups import OidcGroupMapping, role_for_groups
from common.errors import Forbidden, ShoalError, Unauthorized, Unavailable
from common.model import Cluster, User
from manager.auth.ca.user_certificates import record_root_of_used
from manager.auth.oidc.provider import OidcIdentity, OidcProvider, TokenSuperseded
from manager.context import Context
from manager.state.access import user_credentials
from manager.store.base import Change, PutObject, StoreView

REFRESH_TIMEOUT = timedelta(minutes=2)  # after this, another manager can refresh in place of one that has failed
SIGN_IN_GRACE_PERIOD = 3.0  # seconds for a sign-in that has replaced the token at the provider to store the new one

log = structlog.get_logger()


def require_role(grants: Sequence[OidcGroupMapping], identity: OidcIdentity) -> tuple[str, list[str]]:
    """Return the user's role and stacks. Raises Forbidden."""
    access = role_for_groups(grants, identity.groups)
    if access is None:
        groups = ", ".join(identity.groups[:20]) or "none"
        raise Forbidden(
            f"access denied for {identity.name}: --oidc-groups maps none of the user's groups to a role (groups: {groups})"
        )
    return access


class OidcSessions:
    def __init__(
        self,
        context: Context,
        provider: OidcProvider | None,
        grants: Sequence[OidcGroupMapping],
        request_slots: asyncio.Semaphore,
    ) -> None:
        self._context = context
        self._provider = provider
        self._grants = grants
        self._request_slots = request_slots

    async def record_use(self, digests: Mapping[str, Collection[bytes]]) -> None:
        """Record that the credentials with these digests, by user ID, were used. Then check the OIDC sessions among them."""

        def build(view: StoreView) -> tuple[Sequence[Change], list[User]]:
            now = datetime.now(UTC)
            changes = []
            to_refresh = []
            for id, used in digests.items():
                before = view.get(User, id)
                if before is None:
                    continue
                after = user_credentials.record_credential_use(before, used, now)
                after = record_root_of_used(after, used, next(iter(view.all(Cluster))))
                if self._should_refresh(before, after, now):
                    after = replace(after, refresh_started_at=now)
                    to_refresh.append(before)
                if after is not before:
                    changes.append(PutObject(after))
            return changes, to_refresh

        users = await self._context.transact(build)
        await asyncio.gather(*map(self._refresh, users))

    def _should_refresh(self, before: User, after: User, now: datetime) -> bool:
        if self._provider is None or after.issuer != self._provider.issuer:
            return False
        if before.refresh_started_at and abs(now - before.refresh_started_at) < REFRESH_TIMEOUT:
            return False
        return bool(_find_used_sessions(before, after))

    async def _refresh(self, before: User) -> None:
        """Check each session that was used since the user was in the state `before`."""
        checked: set[bytes] = set()

        def take_next(view: StoreView) -> tuple[Sequence[Change], bytes | None]:
            user = view.get(User, before.id)
            if user is None:
                return [], None
            for digest in _find_used_sessions(before, user):
                if digest not in checked:
                    return [PutObject(replace(user, refresh_started_at=datetime.now(UTC)))], digest
            return [PutObject(replace(user, refresh_started_at=None))], None

        while digest := await self._context.transact(take_next):
            checked.add(digest)
            try:
                await self._revalidate(before, digest)
            except ShoalError as error:
                log.warning("failed to refresh session", user=before.spec.name, reason=error.message)

    async def _revalidate(self, user: User, digest: bytes) -> None:
        try:
            identity = await self._fetch_identity(user, digest)
            if identity is None:
                return
            role, stacks = require_role(self._grants, identity)
        except (Forbidden, TokenSuperseded) as error:
            log.info("sessions revoked", user=user.spec.name, reason=error.message)
            await self._update(user, lambda current: replace(current, tokens=[], refresh=b""))
        except Unauthorized as error:
            log.info("session revoked", user=user.spec.name, reason=error.message)
            await self._update(user, partial(self._revoke_sessions_with_same_token, digest))
        else:
            await self._update(user, partial(_extend_session, digest, role, stacks))

    async def _fetch_identity(self, user: User, digest: bytes) -> OidcIdentity | None:
        """Return the identity, or None if the session has ended. Raises TokenSuperseded only for the user's newest token."""
        while token := self._read_session_token(self._reload(user), digest):
            try:
                return await self._redeem(user, token)
            except TokenSuperseded:
                if self._read_newest_token(self._reload(user)) == token:
                    await asyncio.sleep(SIGN_IN_GRACE_PERIOD)
                await self._update(user, partial(self._adopt_newest_token, token))
                if self._read_session_token(self._reload(user), digest) == token:
                    raise
        return None

    async def _redeem(self, user: User, token: str) -> OidcIdentity:
        assert self._provider is not None
        async with self._request_slots:
            response = await self._provider.redeem_refresh_token(token)
            if response.refresh_token not in ("", token):
                await self._update(user, partial(self._replace_token, token, response.refresh_token))
            return await self._provider.fetch_identity(response, user.subject)

    def _reload(self, user: User) -> User:
        """Return the user's current state, which has no sessions if the user was removed."""
        return self._context.store.view().get(User, user.id) or replace(user, tokens=[])

    def _unseal(self, user: User, sealed: bytes) -> str:
        """Return "" for a token that is missing or unreadable: a leader of 0.8.0 rotates the key without `User.refresh`."""
        try:
            return self._context.vault.unseal(user.id, sealed).decode() if sealed else ""
        except Unavailable as error:
            log.warning("ignored a refresh token", user=user.spec.name, reason=error.message)
            return ""

    def _read_session_token(self, user: User, digest: bytes) -> str:
        return self._unseal(user, next((session.refresh for session in user.tokens if session.digest == digest), b""))

    def _read_newest_token(self, user: User) -> str:
        return self._unseal(user, user_credentials.find_newest_refresh_token(user))

    def _adopt_newest_token(self, superseded: str, user: User) -> User:
        return self._replace_token(superseded, self._read_newest_token(user) or superseded, user)

    def _replace_token(self, old: str, new: str, user: User) -> User:
        sealed = self._context.vault.seal(user.id, new.encode())

        def renew(stored: bytes) -> bytes:
            return sealed if self._unseal(user, stored) == old else stored

        sessions = [replace(session, refresh=renew(session.refresh)) for session in user.tokens]
        return replace(user, tokens=sessions, refresh=renew(user_credentials.find_newest_refresh_token(user)))

    def _revoke_sessions_with_same_token(self, digest: bytes, user: User) -> User:
        rejected = self._read_session_token(user, digest)
        if not rejected:
            return user
        others = [session for session in user.tokens if self._unseal(user, session.refresh) != rejected]
        return user_credentials.prune_login_sessions(replace(user, tokens=others), datetime.now(UTC))

    async def _update(self, user: User, change: Callable[[User], User]) -> None:
        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = view.get(User, user.id)
            return [PutObject(change(current))] if current else [], None

        await self._context.transact(build)


def _find_used_sessions(before: User, after: User) -> list[bytes]:
    """Return the digests of the sessions with a refresh token that were used between two states of a user."""
    previous_use = {session.digest: session.last_used_at for session in before.tokens}
    return [
        session.digest
        for session in after.tokens
        if session.refresh and session.last_used_at != previous_use.get(session.digest, session.created_at)
    ]


def _extend_session(digest: bytes, role: str, stacks: list[str], user: User) -> User:
    """Extend one session. The role applies to all."""
    until = datetime.now(UTC) + user_credentials.SESSION_LIFETIME
    sessions = [replace(each, expires_at=until) if each.digest == digest else each for each in user.tokens]
    return replace(user, spec=replace(user.spec, role=role, stacks=stacks), tokens=sessions)
