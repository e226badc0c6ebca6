"""Tests login through an OpenID Connect provider: authentication, mapping of groups to roles, and revocation."""

import asyncio
import base64
import hashlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import jwt
import pytest
from aiohttp import ClientSession, web

from common.api import http
from common.auth import caller
from common.identity import requests
from common.protocol import users_api
from common.web.dashboard import SIGN_IN_PATH
from manager.api.users import PATH
from manager.auth.oidc import provider as provider_module
from manager.state import user_credentials
from tests.harness.oidc_provider import CLIENT_ID, CLIENT_SECRET, FakeOidcProvider, run_oidc_provider
from tests.harness.ports import free_port
from tests.harness.users import UserApi, serve_user_api

GROUP_ROLES = ["ops=admin", "shop=deploy:shop", "blog=deploy:blog", "staff=view"]
REDIRECT_URI = "https://shoal.example/dashboard/"
PKCE_VERIFIER = "v" * 43


@pytest.fixture
async def there() -> AsyncIterator[FakeOidcProvider]:
    async with run_oidc_provider(free_port()) as made:
        yield made


@pytest.fixture
async def at(tmp_path: Path, there: FakeOidcProvider) -> AsyncIterator[UserApi]:
    async def return_caller(_: web.Request) -> web.Response:
        return http.json_response(caller.current())

    (tmp_path / "secret").write_text(f"{CLIENT_SECRET}\n")
    settings = {"oidc_issuer": there.issuer, "oidc_secret": str(tmp_path / "secret"), "oidc_groups": GROUP_ROLES}
    async with serve_user_api(tmp_path, lambda _: [web.get("/info", return_caller)], page=True, **settings) as made:
        yield made


class Browser:
    """Performs the client side of the login flow, as the dashboard and `shoal login` do."""

    def __init__(self, session: ClientSession) -> None:
        self.session = session

    async def code(self, nonce: str = "n1") -> str:
        """Visit the provider and return the authorization code from its redirect."""
        async with self.session.get(SIGN_IN_PATH) as answer:
            address = (await answer.json())["address"]
        challenge = base64.urlsafe_b64encode(hashlib.sha256(PKCE_VERIFIER.encode()).digest()).decode().rstrip("=")
        more = {"redirect_uri": REDIRECT_URI, "state": "s", "nonce": nonce}
        more |= {"code_challenge": challenge, "code_challenge_method": "S256"}
        async with ClientSession() as other, other.get(address, params=more, allow_redirects=False) as answer:
            location = answer.headers["Location"]
        assert location.startswith(f"{REDIRECT_URI}?code=")
        assert location.endswith("&state=s")
        return location.removeprefix(f"{REDIRECT_URI}?code=").removesuffix("&state=s")

    async def enter(self, **changed: str) -> tuple[int, Any]:
        asked = {"verifier": PKCE_VERIFIER, "nonce": "n1", "redirect": REDIRECT_URI, **changed}
        asked["code"] = changed.get("code") or await self.code()
        async with self.session.post(SIGN_IN_PATH, json=asked) as answer:
            return answer.status, await answer.json()

    async def who(self, token: str) -> Any:
        async with self.session.get("/info", headers={"Authorization": f"Bearer {token}"}) as answer:
            return await answer.json() if answer.status == 200 else answer.status


@pytest.fixture
async def browser(at: UserApi) -> AsyncIterator[Browser]:
    async with at.session() as session:
        yield Browser(session)


async def wait_for_value(ask: Callable[[], Awaitable[Any]], wanted: Any) -> None:
    async with asyncio.timeout(60):
        while True:
            if await ask() == wanted:
                return
            await asyncio.sleep(0.05)


async def test_groups_determine_role_and_stacks(at: UserApi, there: FakeOidcProvider, browser: Browser) -> None:
    there.claims = {"sub": "7", "preferred_username": "Ann", "groups": ["blog", "staff", "shop"]}
    for there.told in (True, False):
        status, made = await browser.enter()
        assert (status, made["name"]) == (200, "ann")
        shown = await browser.who(made["token"])
        assert (shown["name"], shown["role"], shown["stacks"]) == ("ann", "deploy", ["blog", "shop"])
    (user,) = await at.call("GET", PATH)
    assert (user["Spec"]["Name"], user["Subject"]) == ("ann", "7")
    sessions = await at.call("GET", f"{PATH}/ann/tokens")
    assert [one["Kind"] for one in sessions] == ["dashboard", "dashboard"]
    await at.call("DELETE", f"{PATH}/ann/tokens/{sessions[1]['ID']}")
    await wait_for_value(lambda: browser.who(made["token"]), 401)
    kept = at.chief.store.view().find(type(_first_user(at)), "name", "ann")[0]
    assert made["token"] not in repr(kept)
    for method, path in (("POST", "renew"), ("POST", "tokens"), ("POST", "update")):
        with pytest.raises(Exception, match="is managed by the identity provider http://127"):
            await at.call(method, f"{PATH}/ann/{path}", {"Name": "x", "Role": "admin"})


def _first_user(at: UserApi) -> Any:
    from common.model import User

    return next(iter(at.chief.store.view().all(User)))


async def test_login_with_csr_issues_client_certificate(at: UserApi, browser: Browser, tmp_path: Path) -> None:
    key, csr = requests.generate_key_and_csr()
    status, made = await browser.enter(csr=csr)
    assert status == 200
    (tmp_path / "own.pem").write_text(key + made["certificate"])
    context = at.context((tmp_path / "own.pem", tmp_path / "own.pem"))
    async with at.session(context) as session:
        await wait_for_value(lambda: _caller_name(session), "ann")
    assert [one["Kind"] for one in await at.call("GET", f"{PATH}/ann/tokens")] == ["login"]


async def _caller_name(session: ClientSession) -> Any:
    async with session.get("/info") as answer:
        return (await answer.json()).get("name")


async def test_user_removed_from_group_loses_its_role(
    at: UserApi, there: FakeOidcProvider, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, made = await browser.enter()
    monkeypatch.setattr(users_api, "USE_REPORT_INTERVAL", 0.0)
    monkeypatch.setattr(user_credentials, "USE_RECORD_INTERVAL", timedelta(0))

    async def role() -> Any:
        found = await browser.who(made["token"])
        return found["role"] if isinstance(found, dict) else found

    assert await role() == "admin"
    assert there.claims is not None
    there.claims["groups"] = ["staff"]
    await wait_for_value(role, "view")
    before = there.refreshed
    await wait_for_value(lambda: _has_refreshed_twice(role, there, before), True)
    there.claims["groups"] = ["none"]
    await wait_for_value(role, 401)
    there.claims["groups"] = ["ops"]
    _, made = await browser.enter()
    assert await role() == "admin"
    there.claims = None
    await wait_for_value(role, 401)
    assert await at.call("GET", f"{PATH}/ann/tokens") == []


async def _has_refreshed_twice(use: Callable[[], Awaitable[Any]], there: FakeOidcProvider, before: int) -> bool:
    """Make a request and return whether the session was refreshed at least twice, which requires the rotated refresh token."""
    await use()
    return there.refreshed > before + 1


async def test_invalid_logins_are_rejected(at: UserApi, there: FakeOidcProvider, browser: Browser) -> None:
    async def login_error(**changed: str) -> tuple[int, str]:
        status, answer = await browser.enter(**changed)
        return status, answer["message"]

    now = int(time.time())
    code = await browser.code()
    assert (await browser.enter(code=code))[0] == 200
    assert await login_error(code=code) == (401, "OIDC provider rejected the request (invalid_grant: bad code)")
    assert (await login_error(verifier="w" * 43))[0] == 401
    assert (await login_error(redirect="https://other.example/"))[0] == 401
    assert "the nonce does not match" in (await login_error(nonce="n2"))[1]
    assert "the nonce does not match" in (await login_error(nonce=""))[1]
    for changed, sentence in (
        ({"iss": "https://other.example"}, "Invalid issuer"),
        ({"aud": "other"}, "Audience doesn't match"),
        ({"aud": [CLIENT_ID, "other"]}, "issued to another client"),
        ({"azp": "other"}, "issued to another client"),
        ({"exp": now - 120}, "expired"),
        ({"iat": now + 600}, "not yet valid"),
        ({"nonce": None}, "the nonce does not match"),
    ):
        there.changed = changed
        status, message = await login_error()
        assert (status, sentence in message) == (401, True), message
    there.changed = {"exp": now - 20, "iat": now + 20}
    assert (await browser.enter())[0] == 200, "small clock skew is tolerated"
    there.changed = {"groups": ["others"]}
    assert await login_error() == (
        403,
        "access denied for Ann: --oidc-groups maps none of the user's groups to a role (groups: others)",
    )
    there.changed = {}
    there.claims = {"sub": "8", "preferred_username": "ann", "groups": ["ops"]}
    assert (await login_error())[0] == 409, "another subject cannot take over an existing user name"


async def test_id_token_must_be_signed_by_provider_key(
    there: FakeOidcProvider, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (await browser.enter())[0] == 200
    old, _ = there.key
    there.new_key("second")
    assert (await browser.enter())[0] == 401, "keys are not fetched for each token"
    monkeypatch.setattr(provider_module, "KEY_REFETCH_INTERVAL", 0.0)
    assert (await browser.enter())[0] == 200
    good = there.sign

    def sign_with_hmac(claims: dict[str, Any], **_: Any) -> str:
        return jwt.encode(claims, "x" * 64, "HS256", {"kid": there.key[0]})

    for sign in (
        sign_with_hmac,
        lambda claims: jwt.encode(claims, None, "none", {"kid": there.key[0]}),
        lambda claims: good(claims, kid=old),
        lambda claims: good(claims)[:-8] + "AAAAAAAA",
    ):
        monkeypatch.setattr(there, "sign", sign)
        assert (await browser.enter())[0] == 401


async def test_oidc_login_is_unavailable_without_provider(tmp_path: Path) -> None:
    async with serve_user_api(tmp_path, lambda _: [], page=True) as at, at.session() as session:
        async with session.get(SIGN_IN_PATH) as answer:
            assert await answer.json() == {"address": "", "name": ""}
        assert (await Browser(session).enter(code="x"))[0] == 503
