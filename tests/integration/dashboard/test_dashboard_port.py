"""Tests `shoald --dashboard`, which serves the dashboard on the API's TLS port, before and after login."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiohttp import web
from yarl import URL

from common.api import http
from common.auth import caller, tickets
from common.errors import Unavailable
from common.protocol import users_api
from common.web import dashboard
from common.web.dashboard import TICKET_PATH
from manager.api.access.users import PATH
from manager.state.access import user_credentials
from tests.harness.users import UserApi, serve_user_api
from worker.api.dashboard import get_dashboard_session
from worker.membership import authenticator

CROSS_SITE_HEADERS = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}


async def _echo_caller(_: web.Request) -> web.Response:
    return http.json_response(caller.current_caller())


@pytest.fixture
async def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(dashboard, "DIST_DIR", tmp_path / "dist")
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist/index.html").write_text("<title>Shoal</title>")
    routes = [web.route("*", "/info", _echo_caller), web.get("/dashboard/session", get_dashboard_session)]
    async with serve_user_api(tmp_path, lambda _: routes, page=True) as user_api:
        yield user_api


async def status_and_message(pending: Any) -> tuple[int, str]:
    async with pending as response:
        return response.status, (await response.json())["message"]


async def test_anonymous_client_gets_only_the_dashboard_page(api: UserApi) -> None:
    async with api.session(**CROSS_SITE_HEADERS) as browser:  # as when following a link from another site
        async with browser.get("/dashboard") as response:
            assert (str(response.url.path), await response.text()) == ("/dashboard/", "<title>Shoal</title>")
            assert response.headers["X-Frame-Options"] == "DENY"
            assert response.headers["Connection"] == "close"
        assert (await status_and_message(browser.get("/info")))[0] == 403
    async with api.session() as browser:
        for path in (
            "/dashboard/session",
            "/info",
            "/dashboard/none",
            "/dashboard/..%2findex.html",
            "/v1.51/dashboard/",
        ):
            assert (await status_and_message(browser.get(path)))[0] == 401


async def test_failed_anonymous_request_closes_its_connection(api: UserApi) -> None:
    async with api.session() as browser, browser.post(dashboard.SIGN_IN_PATH, data=b"{") as response:
        assert (response.status, response.headers["Connection"]) == (400, "close")


async def test_cookies_do_not_authenticate(api: UserApi) -> None:
    """Browsers send cookies to every port of a host."""
    token = await api.create_token_user("alice", "admin")
    async with api.session(Cookie=f"shoal_token={token}; other=1") as browser:
        for pending in (browser.get("/info"), browser.post("/info", headers={"X-Shoal-Dashboard": "1"})):
            async with pending as response:
                assert response.status == 401
                assert not response.cookies
        async with browser.get("/info", headers={"Authorization": f"Bearer {token}"}) as response:
            assert (await response.json())["name"] == "alice"


async def test_session_token_is_revoked_with_its_parent_token(api: UserApi) -> None:
    token = await api.create_token_user("ann", "view")
    async with api.session() as browser:

        async def request_session(method: str, shown: str, **headers: str) -> Any:
            headers["Authorization"] = f"Bearer {shown}"
            async with browser.request(method, "/dashboard/session", headers=headers) as response:
                return response.status, await response.json() if response.status != 204 else None

        async def status(method: str, credential: str, **headers: str) -> int:
            return int((await request_session(method, credential, **headers))[0])

        async def log_in() -> str:
            response, session = await request_session("POST", token)
            assert response == 200
            return str(session["token"])

        assert await status("POST", "shoal_wrong") == 401
        assert await status("POST", token, Origin="https://a.example") == 403
        session_token, other, third = [await log_in() for _ in range(3)]
        assert len({token, session_token, other, third}) == 4
        assert (await request_session("GET", session_token))[1]["user"]["name"] == "ann"
        assert await request_session("POST", session_token) == (200, {"token": session_token}), (
            "a session token cannot extend its own lifetime"
        )
        assert [await status("DELETE", session_token), await status("GET", token)] == [204, 200]
        await wait_for_value(lambda: status("GET", session_token), 401)
        assert await status("DELETE", token) == 204, "logging out does not revoke a long-lived token"
        (listed_token,) = [
            entry for entry in await api.call("GET", f"{PATH}/ann/tokens") if entry["ID"] == _token_id(third)
        ]
        assert listed_token["Kind"] == "dashboard"
        await api.call("DELETE", f"{PATH}/ann/tokens/{_token_id(third)}")
        await wait_for_value(lambda: status("GET", third), 401)
        assert await status("GET", other) == 200
        await api.call("POST", f"{PATH}/ann/renew", {})
        await wait_for_value(lambda: status("GET", other), 401)


async def test_token_use_is_recorded_and_extends_the_session(api: UserApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(user_credentials, "SESSION_LIFETIME", timedelta(seconds=1000))
    token = await api.create_token_user("ann", "view")
    async with api.session() as browser:
        async with browser.post("/dashboard/session", headers={"Authorization": f"Bearer {token}"}) as response:
            session_token = (await response.json())["token"]

        async def tokens() -> dict[str, Any]:
            return {entry["Kind"]: entry for entry in await api.call("GET", f"{PATH}/ann/tokens")}

        async def use_extends_expiry() -> bool:
            async with browser.get("/info", headers={"Authorization": f"Bearer {session_token}"}) as response:
                assert response.status == 200
            return (await tokens())["dashboard"]["Until"] > before["dashboard"]["Until"]

        before = await tokens()
        monkeypatch.setattr(users_api, "USE_REPORT_INTERVAL", 0.0)
        monkeypatch.setattr(user_credentials, "USE_RECORD_INTERVAL", timedelta(0))
        await wait_for_value(use_extends_expiry, True)
        assert "UsedAt" in (await tokens())["token"]


def _token_id(token: str) -> str:
    return users_api.credential_digest(token.encode()).hex()[:12]


async def wait_for_value(fetch: Callable[[], Awaitable[Any]], expected: Any) -> None:
    async with asyncio.timeout(60):
        while True:
            if await fetch() == expected:
                return
            await asyncio.sleep(0.05)


async def test_ticket_is_single_use_short_lived_and_bound_to_its_url(
    api: UserApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = await api.create_token_user("alice", "admin")
    async with api.session() as browser:

        async def ticket(**headers: str) -> str:
            async with browser.post(TICKET_PATH, params={"for": "/info?a=b%2Fc"}, headers=headers) as response:
                return str((await response.json()).get("ticket", response.status))

        async def request_status(address: str, method: str = "GET") -> int:
            async with browser.request(method, URL(address, encoded=True)) as response:
                return response.status

        auth = {"Authorization": f"Bearer {token}"}
        assert [await ticket(), await ticket(Origin="https://a.example", **auth)] == ["401", "403"]
        good = await ticket(**auth)
        assert await request_status(f"/info?a=b&ticket={good}") == 401
        assert await request_status(f"/info?a=b%2Fc&ticket={good}", "POST") == 401
        assert [await request_status(f"/info?a=b%2Fc&ticket={good}") for _ in range(2)] == [200, 401]
        orphaned_ticket = await ticket(**auth)
        monkeypatch.setattr(tickets, "TICKET_LIFETIME", 0.0)
        assert await request_status(f"/info?a=b%2Fc&ticket={await ticket(**auth)}") == 401
        await api.call("DELETE", f"{PATH}/alice?force=1")
        assert await request_status(f"/info?a=b%2Fc&ticket={orphaned_ticket}") == 401


async def test_missing_dashboard_build_returns_503_with_instructions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dashboard, "DIST_DIR", tmp_path / "none")
    async with (
        serve_user_api(tmp_path, lambda _: [web.route("*", "/info", _echo_caller)], page=True) as api,
        api.session() as browser,
    ):
        status, message = await status_and_message(browser.get("/dashboard/"))
        assert (status, "make dashboard" in message) == (503, True)


async def test_store_outage_is_named_to_pending_and_new_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(authenticator, "FRESHNESS_POLL_INTERVAL", 0.05)
    monkeypatch.setattr(authenticator, "STORE_RECOVERY_TIMEOUT", 0)
    monkeypatch.setattr(authenticator, "CACHE_STALE_TIMEOUT", 3)
    cause = "etcd at db:2379 is unavailable"
    finished = asyncio.Event()

    async def lose_store(_: web.Request) -> web.Response:
        monkeypatch.setattr(api.manager.store, "barrier", AsyncMock(side_effect=Unavailable(cause)))
        await finished.wait()
        return http.empty_response()

    async with serve_user_api(tmp_path, lambda _: [web.get("/info", lose_store)]) as api:
        token = await api.create_token_user("ann", "view")
        await api.users._wait_for_token(token)
        async with api.session(Authorization=f"Bearer {token}") as user:
            for _ in range(2):
                status, message = await status_and_message(user.get("/info"))
                assert (status, message) == (503, f"cannot authenticate users: store unavailable: {cause}")
                finished.set()

        async with api.session(Authorization="Bearer unknown") as stranger:
            status, message = await status_and_message(stranger.get("/info"))
            assert (status, "etcd" in message, "db:2379" in message) == (503, True, False)
