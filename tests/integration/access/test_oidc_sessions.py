"""Tests that a user's sessions coexist, even if the provider keeps one refresh token, and that revoked ones end."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.auth.oidc_groups import parse_group_mapping
from common.model import User
from common.settings import DaemonSettings
from manager.api.access import oidc_sessions
from manager.api.access.oidc_sessions import OidcSessions
from manager.api.access.users import PATH
from manager.auth.oidc.provider import OidcProvider
from manager.state.access import user_credentials
from manager.state.access.last_admin import find_last_admin_stops
from manager.store.base import PutObject
from tests.harness.oidc_browser import GROUP_ROLES, Browser, api, browser, provider
from tests.harness.oidc_provider import FakeOidcProvider
from tests.harness.users import UserApi

__all__ = ["api", "browser", "provider"]  # fixtures


class Sessions:
    """Signs the user in, and reports the use of a session as a separate manager would."""

    def __init__(self, api: UserApi, browser: Browser, settings: DaemonSettings) -> None:
        self.api = api
        self._browser = browser
        self._settings = settings

    @property
    def user(self) -> User:
        (user,) = self.api.manager.store.view().all(User)
        return user

    @property
    def digests(self) -> list[bytes]:
        return [session.digest for session in self.user.tokens]

    async def sign_in(self) -> bytes:
        assert (await self._browser.log_in())[0] == 200
        return self.digests[-1]

    async def sign_out(self, digest: bytes) -> None:
        (session,) = (each for each in self.user.tokens if each.digest == digest)
        await self.api.call("DELETE", f"{PATH}/ann/tokens/{session.id}")

    async def use(self, digest: bytes) -> None:
        grants = [*map(parse_group_mapping, GROUP_ROLES)]
        manager = OidcSessions(self.api.manager.context, OidcProvider(self._settings), grants, asyncio.Semaphore())
        await manager.record_use({self.user.id: [digest]})

    async def change(self, change: Callable[[User], User]) -> None:
        await self.api.manager.context.transact(lambda _: ([PutObject(change(self.user))], None))

    def was_extended(self, digest: bytes) -> bool:
        (session,) = (each for each in self.user.tokens if each.digest == digest)
        return session.expires_at > session.created_at + user_credentials.SESSION_LIFETIME


@pytest.fixture
def sessions(
    api: UserApi, browser: Browser, provider: FakeOidcProvider, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Sessions:
    monkeypatch.setattr(user_credentials, "USE_RECORD_INTERVAL", timedelta(0))
    monkeypatch.setattr(oidc_sessions, "SIGN_IN_GRACE_PERIOD", 0.0)
    return Sessions(api, browser, DaemonSettings(oidc_issuer=provider.issuer, oidc_secret=str(tmp_path / "secret")))


@pytest.mark.parametrize("keeps_one_token", [False, True])
@pytest.mark.parametrize("is_from_0_8", [False, True])
@pytest.mark.parametrize("signs_out", [False, True])
async def test_second_sign_in_does_not_end_the_first(
    sessions: Sessions, provider: FakeOidcProvider, keeps_one_token: bool, is_from_0_8: bool, signs_out: bool
) -> None:
    provider.keeps_one_token = keeps_one_token
    first = await sessions.sign_in()
    second = await sessions.sign_in()
    if is_from_0_8:
        await sessions.change(lambda user: replace(user, refresh=b""))
    if signs_out:
        await sessions.sign_out(second)

    for digest in (first, second, first):
        await sessions.use(digest)

    assert sessions.digests == ([first] if signs_out else [first, second])
    assert all(map(sessions.was_extended, sessions.digests))
    assert provider.rejected_count == (1 if keeps_one_token else 0)


@pytest.mark.parametrize("is_used_during_other_check", [False, True])
async def test_revoked_session_ends_despite_a_later_sign_in(
    sessions: Sessions, provider: FakeOidcProvider, is_used_during_other_check: bool
) -> None:
    stolen = await sessions.sign_in()
    provider.refresh_tokens.clear()
    new = await sessions.sign_in()

    if is_used_during_other_check:
        provider.on_response = lambda: sessions.use(stolen)
        await sessions.use(new)
    else:
        await sessions.use(new)
        assert not sessions.was_extended(stolen)
        await sessions.use(stolen)

    assert sessions.digests == [new]


async def test_revocation_of_the_newest_session_leaves_the_others(
    sessions: Sessions, provider: FakeOidcProvider
) -> None:
    first = await sessions.sign_in()
    stolen = await sessions.sign_in()
    provider.refresh_tokens.pop()

    await sessions.use(stolen)
    await sessions.use(first)

    assert sessions.digests == [first]
    assert sessions.was_extended(first)


@pytest.mark.parametrize("keeps_one_token", [False, True])
async def test_only_one_of_two_managers_refreshes(
    sessions: Sessions, provider: FakeOidcProvider, keeps_one_token: bool
) -> None:
    provider.keeps_one_token = keeps_one_token
    idle = await sessions.sign_in()
    first = await sessions.sign_in()
    second = await sessions.sign_in()
    refreshes_by_other_manager = []

    async def use_second() -> None:
        before = provider.refresh_count
        await sessions.use(second)
        refreshes_by_other_manager.append(provider.refresh_count - before)

    provider.on_response = use_second
    await sessions.use(first)

    assert (provider.refresh_count, set(refreshes_by_other_manager)) == (2, {0})
    assert [*map(sessions.was_extended, (first, second, idle))] == [True, True, False]


@pytest.mark.parametrize("is_rejected", [False, True])
async def test_token_of_a_sign_in_during_a_refresh_is_kept(
    sessions: Sessions, provider: FakeOidcProvider, is_rejected: bool
) -> None:
    provider.keeps_one_token = True
    first = await sessions.sign_in()
    if is_rejected:
        provider.refresh_tokens.clear()

    async def sign_in_once() -> None:
        provider.on_response = None
        await sessions.sign_in()

    provider.on_response = sign_in_once
    await sessions.use(first)
    await sessions.use(first)

    assert len(sessions.digests) == 2
    assert sessions.was_extended(first)


async def test_new_token_survives_a_failure_of_the_userinfo_endpoint(
    sessions: Sessions, provider: FakeOidcProvider
) -> None:
    provider.claims_in_id_token = False
    session = await sessions.sign_in()
    provider.is_userinfo_down = True
    await sessions.use(session)
    assert not sessions.was_extended(session)

    provider.is_userinfo_down = False
    await sessions.use(session)
    assert sessions.was_extended(session)


async def test_unreadable_newest_token_does_not_affect_a_session_with_its_own(sessions: Sessions) -> None:
    session = await sessions.sign_in()
    await sessions.change(lambda user: replace(user, refresh=b"encrypted with a key that was rotated since"))

    await sessions.use(session)

    assert sessions.was_extended(session)


async def test_refresh_of_a_failed_manager_is_taken_over(sessions: Sessions) -> None:
    session = await sessions.sign_in()
    long_ago = sessions.user.tokens[0].created_at - oidc_sessions.REFRESH_TIMEOUT
    await sessions.change(lambda user: replace(user, refresh_started_at=long_ago))

    await sessions.use(session)

    assert sessions.was_extended(session)


@pytest.mark.parametrize("used", [0, 1])
async def test_revocation_of_the_only_token_ends_all_sessions(
    sessions: Sessions, provider: FakeOidcProvider, used: int
) -> None:
    provider.keeps_one_token = True
    await sessions.sign_in()
    await sessions.sign_in()
    provider.refresh_tokens.clear()

    await sessions.use(sessions.digests[used])

    assert (sessions.digests, sessions.user.refresh) == ([], b"")


async def test_refresh_token_is_hidden_and_deleted_with_the_last_session(sessions: Sessions) -> None:
    session = await sessions.sign_in()
    assert sessions.user.refresh
    assert "Refresh" not in await sessions.api.call("GET", f"{PATH}/ann")

    await sessions.sign_out(session)

    assert sessions.user.refresh == b""


async def test_admin_without_groups_is_not_the_remaining_admin(sessions: Sessions, provider: FakeOidcProvider) -> None:
    session = await sessions.sign_in()
    store = sessions.api.manager.store
    assert find_last_admin_stops(store.view(), [sessions.user])

    provider.claims = {"sub": "7", "preferred_username": "Ann", "groups": []}
    await sessions.use(session)
    await sessions.api.call("POST", PATH, {"Name": "bob", "Role": "admin"})

    (stop,) = find_last_admin_stops(store.view(), store.view().find(User, "name", "bob"))
    assert stop.startswith("Without bob,")
