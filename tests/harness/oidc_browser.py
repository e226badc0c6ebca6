"""Provides fixtures for a manager with single sign-on, its provider, and a client that signs in."""

import base64
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession, web

from common.api import http
from common.auth import caller
from common.web.dashboard import SIGN_IN_PATH
from tests.harness.oidc_provider import CLIENT_SECRET, FakeOidcProvider, run_oidc_provider
from tests.harness.ports import free_port
from tests.harness.users import UserApi, serve_user_api

GROUP_ROLES = ["ops=admin", "shop=deploy:shop", "blog=deploy:blog", "staff=view"]
REDIRECT_URI = "https://shoal.example/dashboard/"
PKCE_VERIFIER = "v" * 43


@pytest.fixture
async def provider() -> AsyncIterator[FakeOidcProvider]:
    async with run_oidc_provider(free_port()) as fake:
        yield fake


@pytest.fixture
async def api(tmp_path: Path, provider: FakeOidcProvider) -> AsyncIterator[UserApi]:
    async def return_caller(_: web.Request) -> web.Response:
        return http.json_response(caller.current_caller())

    (tmp_path / "secret").write_text(f"{CLIENT_SECRET}\n")
    settings = {"oidc_issuer": provider.issuer, "oidc_secret": str(tmp_path / "secret"), "oidc_groups": GROUP_ROLES}
    async with serve_user_api(tmp_path, lambda _: [web.get("/info", return_caller)], page=True, **settings) as user_api:
        yield user_api


class Browser:
    """Performs the client side of the login flow, as the dashboard and `shoal login` do."""

    def __init__(self, session: ClientSession) -> None:
        self.session = session

    async def fetch_code(self, nonce: str = "n1") -> str:
        """Visit the provider and return the authorization code from its redirect."""
        async with self.session.get(SIGN_IN_PATH) as response:
            address = (await response.json())["address"]
        challenge = base64.urlsafe_b64encode(hashlib.sha256(PKCE_VERIFIER.encode()).digest()).decode().rstrip("=")
        params = {"redirect_uri": REDIRECT_URI, "state": "s", "nonce": nonce}
        params |= {"code_challenge": challenge, "code_challenge_method": "S256"}
        async with ClientSession() as other, other.get(address, params=params, allow_redirects=False) as response:
            location = response.headers["Location"]
        assert location.startswith(f"{REDIRECT_URI}?code=")
        assert location.endswith("&state=s")
        return location.removeprefix(f"{REDIRECT_URI}?code=").removesuffix("&state=s")

    async def log_in(self, **changed: str) -> tuple[int, Any]:
        body = {"verifier": PKCE_VERIFIER, "nonce": "n1", "redirect": REDIRECT_URI, **changed}
        body["code"] = changed.get("code") or await self.fetch_code()
        async with self.session.post(SIGN_IN_PATH, json=body) as response:
            return response.status, await response.json()

    async def get_caller(self, token: str) -> Any:
        async with self.session.get("/info", headers={"Authorization": f"Bearer {token}"}) as response:
            return await response.json() if response.status == 200 else response.status


@pytest.fixture
async def browser(api: UserApi) -> AsyncIterator[Browser]:
    async with api.session() as session:
        yield Browser(session)
