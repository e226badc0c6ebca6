"""Tests the expiry and revocation of user tokens and dashboard sessions."""

from datetime import UTC, datetime, timedelta

from common.model import Credential, Token, User, UserSpec
from common.model.user import DASHBOARD
from manager.state.access.user_credentials import (
    DOMAIN_SESSION_LIFETIME,
    MAX_TOKENS,
    SESSION_LIFETIME,
    limit_login_sessions,
    new_dashboard_token,
    prune_login_sessions,
    record_credential_use,
    revoke_credential,
    with_login_session,
)

NOW = datetime(2026, 1, 1, tzinfo=UTC)
YEAR, HOUR = timedelta(days=365), timedelta(hours=1)
LONG_LIVED_TOKEN = Credential(digest=b"long", expires_at=NOW + YEAR)
USER = User(id="1", spec=UserSpec(name="ann", role="view"), token=LONG_LIVED_TOKEN)


def add_dashboard_session(user: User, source: Credential, digest: bytes, now: datetime) -> User:
    return with_login_session(user, new_dashboard_token(source, digest, now), now)


def dashboard_session_digests(user: User) -> list[bytes]:
    return [token.digest for token in user.tokens if token.kind == DASHBOARD]


def test_dashboard_session_is_extended_by_use() -> None:
    user = add_dashboard_session(USER, LONG_LIVED_TOKEN, b"page", NOW)
    assert prune_login_sessions(user, NOW + SESSION_LIFETIME) == USER
    later = record_credential_use(user, {b"page"}, NOW + SESSION_LIFETIME - HOUR)
    assert dashboard_session_digests(prune_login_sessions(later, NOW + SESSION_LIFETIME)) == [b"page"]
    assert prune_login_sessions(later, NOW + 2 * SESSION_LIFETIME) == USER
    assert record_credential_use(later, {b"page", b"none"}, NOW + SESSION_LIFETIME - HOUR) is later, (
        "a repeated use must not cause another write"
    )


def test_dashboard_session_does_not_outlive_its_parent_token() -> None:
    expiring = Credential(digest=b"short", expires_at=NOW + HOUR)
    user = add_dashboard_session(User(id="1", spec=USER.spec, token=expiring), expiring, b"page", NOW)
    assert user.tokens[0].expires_at == expiring.expires_at
    assert record_credential_use(user, {b"page"}, NOW + HOUR / 2).tokens[0].expires_at == expiring.expires_at
    assert revoke_credential(user, b"short", NOW).tokens == []


def test_domain_session_lasts_a_week_and_is_not_extended_by_use() -> None:
    user = with_login_session(USER, new_dashboard_token(LONG_LIVED_TOKEN, b"page", NOW, "scope"), NOW)
    assert limit_login_sessions(user, NOW) == user

    end = NOW + DOMAIN_SESSION_LIFETIME
    used = record_credential_use(user, {b"page"}, end - HOUR)
    assert dashboard_session_digests(prune_login_sessions(used, end - HOUR)) == [b"page"]
    assert prune_login_sessions(used, end) == USER


def test_domain_session_does_not_outlive_its_parent_token() -> None:
    expiring = Credential(digest=b"short", expires_at=NOW + HOUR)
    assert new_dashboard_token(expiring, b"page", NOW, "scope").expires_at == expiring.expires_at


def test_other_tokens_stay_until_they_are_revoked() -> None:
    """Expired tokens are kept so that users can see why their clients are rejected."""
    token = Token(digest=b"own", expires_at=NOW + HOUR, name="ci")
    user = User(id="1", spec=USER.spec, tokens=[token])
    assert prune_login_sessions(user, NOW + YEAR) == user
    assert revoke_credential(user, b"own", NOW).tokens == []


def test_session_limit_evicts_the_least_recently_used() -> None:
    user = USER
    for number in range(MAX_TOKENS):
        user = add_dashboard_session(user, LONG_LIVED_TOKEN, str(number).encode(), NOW + timedelta(seconds=number))
    user = record_credential_use(user, {b"0"}, NOW + HOUR)
    user = add_dashboard_session(user, LONG_LIVED_TOKEN, b"new", NOW + HOUR)
    assert len(dashboard_session_digests(user)) == MAX_TOKENS
    assert {b"0", b"new"} <= {*dashboard_session_digests(user)}
    assert b"1" not in dashboard_session_digests(user)
