"""What a user signs in by: how long it is good, what ends with what, and which uses are written down."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime, timedelta
from typing import TypeVar

from msgspec.structs import replace

from common import users
from common.model import Credential, Token, User
from common.model.user import CERTIFICATE, DASHBOARD, TOKEN

SESSION_LIFETIME = timedelta(
    hours=8
)  # of a session after its last use: a page's token, or the certificate of `shoal login`
USE_RECORD_INTERVAL = timedelta(seconds=users.USE_REPORT_INTERVAL)
MAX_TOKENS = 100  # of one user, beside those of `shoal user create` and `renew`
C = TypeVar("C", bound=Credential)


def iter_credentials(user: User) -> Iterator[tuple[str, Credential]]:
    """With the kind of each."""
    if user.token:
        yield TOKEN, user.token
    if user.certificate:
        yield CERTIFICATE, user.certificate
    yield from ((token.kind, token) for token in user.tokens)


def find_credential(user: User, digest: bytes) -> Credential | None:
    return next((known for _, known in iter_credentials(user) if known.digest == digest), None)


def revoke_credential(user: User, digest: bytes, now: datetime) -> User:
    """The user once that is good for nothing any more."""
    token, certificate = (
        None if one is None or one.digest == digest else one for one in (user.token, user.certificate)
    )
    tokens = [one for one in user.tokens if one.digest != digest]
    return prune_sessions(replace(user, token=token, certificate=certificate, tokens=tokens), now)


def prune_sessions(user: User, now: datetime) -> User:
    """Without the sessions that have ended, or whose source has."""
    good = {known.digest for _, known in iter_credentials(user) if known.until > now}
    return replace(
        user,
        tokens=[
            one
            for one in user.tokens
            if one.kind == TOKEN or (one.digest in good and (not one.source or one.source in good))
        ],
    )


def new_dashboard_token(source: Credential, digest: bytes, now: datetime) -> Token:
    """For a page that was shown `source`."""
    name = source.name if isinstance(source, Token) else ""
    until = min(now + SESSION_LIFETIME, source.until)
    return Token(digest=digest, until=until, used=now, name=name, kind=DASHBOARD, created_at=now, source=source.digest)


def with_session(user: User, made: Token, now: datetime) -> User:
    """Where there are too many, the one that was not used for longest makes way."""
    user = prune_sessions(user, now)
    others = user.tokens
    if len(others) >= MAX_TOKENS and (sessions := [one for one in others if one.kind != TOKEN]):
        oldest = min(sessions, key=lambda session: session.used)
        others = [one for one in others if one is not oldest]
    return replace(user, tokens=[*others, made])


def record_credential_use(user: User, digests: Collection[bytes], now: datetime) -> User:
    """After those were shown. The user itself where it was written down a short while ago."""

    def mark_used(known: C) -> C:
        if known.digest not in digests or now - known.used < USE_RECORD_INTERVAL / 2:
            return known
        until = known.until
        if isinstance(known, Token) and known.kind == DASHBOARD and (source := find_credential(user, known.source)):
            until = max(until, min(now + SESSION_LIFETIME, source.until))
        return replace(known, used=now, until=until)

    token, certificate = (one and mark_used(one) for one in (user.token, user.certificate))
    tokens = [mark_used(one) for one in user.tokens]
    if (token, certificate, tokens) == (user.token, user.certificate, user.tokens):
        return user
    return replace(user, token=token, certificate=certificate, tokens=tokens)
