"""Tests login through an OpenID Connect provider: authentication, mapping of groups to roles, and revocation."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import jwt
import pytest
from aiohttp import ClientSession

from common.identity import requests
from common.previews import PREVIEW_GROUPS_PATH
from common.protocol import users_api
from common.web.dashboard import SIGN_IN_PATH
from manager.api.access.users import PATH
from manager.auth.oidc import provider as provider_module
from manager.state.access import user_credentials
from tests.harness.oidc_browser import Browser, api, browser, provider
from tests.harness.oidc_provider import CLIENT_ID, FakeOidcProvider
from tests.harness.users import UserApi, serve_user_api

__all__ = ["api", "browser", "provider"]  # fixtures


async def wait_for_value(fetch: Callable[[], Awaitable[Any]], expected: Any) -> None:
    async with asyncio.timeout(60):
        while True:
            if await fetch() == expected:
                return
            await asyncio.sleep(0.05)


async def test_groups_determine_role_and_stacks(api: UserApi, provider: FakeOidcProvider, browser: Browser) -> None:
    provider.claims = {"sub": "7", "preferred_username": "Ann", "groups": ["blog", "staff", "shop"]}
    for provider.claims_in_id_token in (True, False):
        status, login = await browser.log_in()
        assert (status, login["name"]) == (200, "ann")
        identity = await browser.get_caller(login["token"])
        assert (identity["name"], identity["role"], identity["stacks"]) == ("ann", "deploy", ["blog", "shop"])
    (user,) = await api.call("GET", PATH)
    assert (user["Spec"]["Name"], user["Subject"]) == ("ann", "7")
    sessions = await api.call("GET", f"{PATH}/ann/tokens")
    assert [entry["Kind"] for entry in sessions] == ["dashboard", "dashboard"]
    await api.call("DELETE", f"{PATH}/ann/tokens/{sessions[1]['ID']}")
    await wait_for_value(lambda: browser.get_caller(login["token"]), 401)
    stored = api.manager.store.view().find(type(_first_user(api)), "name", "ann")[0]
    assert login["token"] not in repr(stored)
    for method, path in (("POST", "renew"), ("POST", "tokens"), ("POST", "update")):
        with pytest.raises(Exception, match="is managed by the identity provider http://127"):
            await api.call(method, f"{PATH}/ann/{path}", {"Name": "x", "Role": "admin"})


def _first_user(api: UserApi) -> Any:
    from common.model import User

    return next(iter(api.manager.store.view().all(User)))


async def test_login_with_csr_issues_client_certificate(api: UserApi, browser: Browser, tmp_path: Path) -> None:
    key, csr = requests.generate_key_and_csr()
    status, login = await browser.log_in(csr=csr)
    assert status == 200
    (tmp_path / "own.pem").write_text(key + login["certificate"])
    context = api.context((tmp_path / "own.pem", tmp_path / "own.pem"))
    async with api.session(context) as session:
        await wait_for_value(lambda: _caller_name(session), "ann")
    assert [entry["Kind"] for entry in await api.call("GET", f"{PATH}/ann/tokens")] == ["login"]


async def _caller_name(session: ClientSession) -> Any:
    async with session.get("/info") as response:
        return (await response.json()).get("name")


async def test_user_removed_from_group_loses_its_role(
    api: UserApi, provider: FakeOidcProvider, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, login = await browser.log_in()
    monkeypatch.setattr(users_api, "USE_REPORT_INTERVAL", 0.0)
    monkeypatch.setattr(user_credentials, "USE_RECORD_INTERVAL", timedelta(0))

    async def role() -> Any:
        identity = await browser.get_caller(login["token"])
        return identity["role"] if isinstance(identity, dict) else identity

    assert await role() == "admin"
    assert provider.claims is not None
    provider.claims["groups"] = ["staff"]
    await wait_for_value(role, "view")
    before = provider.refresh_count
    await wait_for_value(lambda: _has_refreshed_twice(role, provider, before), True)
    provider.claims["groups"] = ["none"]
    await wait_for_value(role, 401)
    provider.claims["groups"] = ["ops"]
    _, login = await browser.log_in()
    assert await role() == "admin"
    provider.claims = None
    await wait_for_value(role, 401)
    assert await api.call("GET", f"{PATH}/ann/tokens") == []


async def _has_refreshed_twice(use: Callable[[], Awaitable[Any]], provider: FakeOidcProvider, before: int) -> bool:
    """Make a request and return whether the session was refreshed at least twice, which requires the rotated refresh token."""
    await use()
    return provider.refresh_count > before + 1


async def test_invalid_logins_are_rejected(api: UserApi, provider: FakeOidcProvider, browser: Browser) -> None:
    async def login_error(**overrides: str) -> tuple[int, str]:
        status, response = await browser.log_in(**overrides)
        return status, response["message"]

    now = int(time.time())
    code = await browser.fetch_code()
    assert (await browser.log_in(code=code))[0] == 200
    assert await login_error(code=code) == (401, "OIDC provider rejected the request (invalid_grant: bad code)")
    assert (await login_error(verifier="w" * 43))[0] == 401
    assert (await login_error(redirect="https://other.example/"))[0] == 401
    assert "the nonce does not match" in (await login_error(nonce="n2"))[1]
    assert "the nonce does not match" in (await login_error(nonce=""))[1]
    for overrides, expected in (
        ({"iss": "https://other.example"}, "Invalid issuer"),
        ({"aud": "other"}, "Audience doesn't match"),
        ({"aud": [CLIENT_ID, "other"]}, "issued to another client"),
        ({"azp": "other"}, "issued to another client"),
        ({"exp": now - 120}, "expired"),
        ({"iat": now + 600}, "not yet valid"),
        ({"nonce": None}, "the nonce does not match"),
    ):
        provider.claim_overrides = overrides
        status, message = await login_error()
        assert (status, expected in message) == (401, True), message
    provider.claim_overrides = {"exp": now - 20, "iat": now + 20}
    assert (await browser.log_in())[0] == 200, "small clock skew is tolerated"
    provider.claim_overrides = {"groups": ["others"]}
    assert await login_error() == (
        403,
        "access denied for Ann: --oidc-groups maps none of the user's groups to a role (groups: others)",
    )
    provider.claim_overrides = {}
    provider.claims = {"sub": "8", "preferred_username": "ann", "groups": ["ops"]}
    assert (await login_error())[0] == 409, "another subject cannot take over an existing user name"


async def test_id_token_must_be_signed_by_provider_key(
    provider: FakeOidcProvider, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (await browser.log_in())[0] == 200
    old, _ = provider.key
    provider.new_key("second")
    assert (await browser.log_in())[0] == 401, "keys are not fetched for each token"
    monkeypatch.setattr(provider_module, "KEY_REFETCH_INTERVAL", 0.0)
    assert (await browser.log_in())[0] == 200
    real_sign = provider.sign

    def sign_with_hmac(claims: dict[str, Any], **_: Any) -> str:
        return jwt.encode(claims, "x" * 64, "HS256", {"kid": provider.key[0]})

    for sign in (
        sign_with_hmac,
        lambda claims: jwt.encode(claims, None, "none", {"kid": provider.key[0]}),
        lambda claims: real_sign(claims, kid=old),
        lambda claims: real_sign(claims)[:-8] + "AAAAAAAA",
    ):
        monkeypatch.setattr(provider, "sign", sign)
        assert (await browser.log_in())[0] == 401


async def test_oidc_login_is_unavailable_without_provider(tmp_path: Path) -> None:
    async with serve_user_api(tmp_path, lambda _: [], page=True) as api, api.session() as session:
        async with session.get(SIGN_IN_PATH) as response:
            assert await response.json() == {"address": "", "name": ""}
        assert (await Browser(session).log_in(code="x"))[0] == 503


async def test_mapping_can_grant_a_preview_group(api: UserApi, provider: FakeOidcProvider, browser: Browser) -> None:
    await api.call("POST", f"{PREVIEW_GROUPS_PATH}/blog", {"Domain": "preview.internal"})
    provider.claims = {"sub": "7", "preferred_username": "ann", "groups": ["blog", "shop"]}

    _, login = await browser.log_in()

    assert (await browser.get_caller(login["token"]))["preview_groups"] == ["blog"]
