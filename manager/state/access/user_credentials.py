"""Manages users' tokens and certificates: expiry, revocation of derived sessions, and last-use tracking."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime, timedelta
from typing import TypeVar

from msgspec.structs import replace

from common.clock import is_in_future
from common.model import Credential, Token, User
from common.model.user import CERTIFICATE, DASHBOARD, TOKEN
from common.protocol import users_api

SESSION_LIFETIME = timedelta(hours=8)  # idle lifetime of a dashboard token or `shoal login` certificate
DOMAIN_SESSION_LIFETIME = timedelta(
    days=7
)  # of a sign-in with a token at the dashboard's domain; use does not extend it
USE_RECORD_INTERVAL = timedelta(seconds=users_api.USE_REPORT_INTERVAL)
MAX_TOKENS = 100  # per user, excluding tokens from `shoal user create` and `shoal user renew`
C = TypeVar("C", bound=Credential)


def iter_credentials(user: User) -> Iterator[tuple[str, Credential]]:
    if user.token:
        yield TOKEN, user.token
    if user.certificate:
        yield CERTIFICATE, user.certificate
    yield from ((token.kind, token) for token in user.tokens)


def find_credential(user: User, digest: bytes) -> Credential | None:
    return next((cred for _, cred in iter_credentials(user) if cred.digest == digest), None)


def revoke_credential(user: User, digest: bytes, now: datetime) -> User:
    """Return the user without the credential `digest` and the sessions derived from it."""
    token, certificate = (
        None if cred is None or cred.digest == digest else cred for cred in (user.token, user.certificate)
    )
    user = replace(user, refresh=find_newest_refresh_token(user))
    tokens = [cred for cred in user.tokens if cred.digest != digest]
    return prune_login_sessions(replace(user, token=token, certificate=certificate, tokens=tokens), now)


def find_newest_refresh_token(user: User) -> bytes:
    """Return the OIDC refresh token of the user's latest sign-in, encrypted, or b"". Up to 0.8.0, only its session stored it."""
    sessions = [token for token in user.tokens if token.refresh]
    if user.refresh or not sessions:
        return user.refresh
    return max(sessions, key=lambda session: session.created_at).refresh


def prune_login_sessions(user: User, now: datetime) -> User:
    """Return the user without the sessions that have expired or whose source credential is no longer valid."""
    valid = {cred.digest for _, cred in iter_credentials(user) if cred.expires_at > now}
    tokens = [
        token
        for token in user.tokens
        if token.kind == TOKEN or (token.digest in valid and (not token.source or token.source in valid))
    ]
    needs_refresh_token = any(token.refresh for token in tokens)
    return replace(user, tokens=tokens, refresh=user.refresh if needs_refresh_token else b"")


def limit_login_sessions(user: User, now: datetime) -> User:
    """Return the user with no session that lasts longer than a new one would."""

    def limit(token: Token) -> Token:
        if token.kind == TOKEN:
            return token
        lifetime = DOMAIN_SESSION_LIFETIME if token.scope and token.source else SESSION_LIFETIME
        return replace(token, expires_at=min(token.expires_at, now + lifetime))

    return replace(user, tokens=[*map(limit, user.tokens)])


def new_dashboard_token(source: Credential, digest: bytes, now: datetime, scope: str = "") -> Token:
    """Create the token of a dashboard session that signed in with `source`. `scope` is set at the dashboard's domain."""
    name = source.name if isinstance(source, Token) else ""
    lifetime = DOMAIN_SESSION_LIFETIME if scope else SESSION_LIFETIME
    until = min(now + lifetime, source.expires_at)
    return Token(
        digest=digest,
        expires_at=until,
        last_used_at=now,
        name=name,
        kind=DASHBOARD,
        created_at=now,
        source=source.digest,
        scope=scope,
    )


def with_login_session(user: User, new_session: Token, now: datetime) -> User:
    """Return the user with a new session. At the limit, the least recently used session is evicted."""
    user = prune_login_sessions(user, now)
    others = user.tokens
    if len(others) >= MAX_TOKENS and (sessions := [token for token in others if token.kind != TOKEN]):
        oldest = min(sessions, key=lambda session: session.last_used_at)
        others = [token for token in others if token is not oldest]
    return replace(user, tokens=[*others, new_session])


def record_credential_use(user: User, digests: Collection[bytes], now: datetime) -> User:
    """Update the last-use time of the given credentials. Return `user` itself if they were all recorded recently."""

    def mark_used(cred: C) -> C:
        is_recent = now - cred.last_used_at < USE_RECORD_INTERVAL / 2 and not is_in_future(cred.last_used_at, now)
        if cred.digest not in digests or is_recent:
            return cred
        return replace(cred, last_used_at=now, expires_at=_expiry_after_use(user, cred, now))

    token, certificate = (item and mark_used(item) for item in (user.token, user.certificate))
    tokens = [mark_used(item) for item in user.tokens]
    if (token, certificate, tokens) == (user.token, user.certificate, user.tokens):
        return user
    return replace(user, token=token, certificate=certificate, tokens=tokens)


def _expiry_after_use(user: User, credential: Credential, now: datetime) -> datetime:
    """Extend a dashboard session that signed in with a token, unless that was at the dashboard's domain."""
    if not isinstance(credential, Token) or credential.kind != DASHBOARD or credential.scope:
        return credential.expires_at
    source = find_credential(user, credential.source)
    if source is None:
        return credential.expires_at
    return max(credential.expires_at, min(now + SESSION_LIFETIME, source.expires_at))
