"""Tests `shoald --dashboard`, which serves the dashboard on the API's TLS port, before and after login."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from yarl import URL

from common.api import http
from common.auth import caller, tickets
from common.protocol import users_api
from common.web import dashboard
from common.web.dashboard import TICKET_PATH
from manager.api.users import PATH
from manager.state import user_credentials
from tests.harness.users import UserApi, serve_user_api
from worker.api.dashboard import get_session

CROSS_SITE_HEADERS = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}


async def _echo_caller(_: web.Request) -> web.Response:
    return http.json_response(caller.current())


@pytest.fixture
async def at(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(dashboard, "DIST_DIR", tmp_path / "dist")
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist/index.html").write_text("<title>Shoal</title>")
    routes = [web.route("*", "/info", _echo_caller), web.get("/dashboard/session", get_session)]
    async with serve_user_api(tmp_path, lambda _: routes, page=True) as made:
        yield made


async def status_and_message(asked: Any) -> tuple[int, str]:
    async with asked as answer:
        return answer.status, (await answer.json())["message"]


async def test_anonymous_client_gets_only_the_dashboard_page(at: UserApi) -> None:
    async with at.session(**CROSS_SITE_HEADERS) as browser:  # as when following a link from another site
        async with browser.get("/dashboard") as answer:
            assert (str(answer.url.path), await answer.text()) == ("/dashboard/", "<title>Shoal</title>")
            assert answer.headers["X-Frame-Options"] == "DENY"
            assert answer.headers["Connection"] == "close"
        assert (await status_and_message(browser.get("/info")))[0] == 403
    async with at.session() as browser:
        for path in (
            "/dashboard/session",
            "/info",
            "/dashboard/none",
            "/dashboard/..%2findex.html",
            "/v1.51/dashboard/",
        ):
            assert (await status_and_message(browser.get(path)))[0] == 401


async def test_cookies_do_not_authenticate_and_are_cleared(at: UserApi) -> None:
    """Browsers send cookies to every port of a host, and cookies set by earlier releases contain tokens."""
    token = await at.token("alice", "admin")
    async with at.session(Cookie=f"shoal_token={token}; other=1") as browser:
        for asked in (browser.get("/info"), browser.post("/info", headers={"X-Shoal-Dashboard": "1"})):
            async with asked as answer:
                assert answer.status == 401
                assert [*answer.cookies] == ["shoal_token"]
                assert (answer.cookies["shoal_token"].value, answer.cookies["shoal_token"]["max-age"]) == ("", "0")
        async with browser.get("/info", headers={"Authorization": f"Bearer {token}"}) as answer:
            assert (await answer.json())["name"] == "alice"


async def test_session_token_is_revoked_with_its_parent_token(at: UserApi) -> None:
    token = await at.token("ann", "view")
    async with at.session() as browser:

        async def request_session(method: str, shown: str, **headers: str) -> Any:
            headers["Authorization"] = f"Bearer {shown}"
            async with browser.request(method, "/dashboard/session", headers=headers) as answer:
                return answer.status, await answer.json() if answer.status != 204 else None

        async def status(method: str, shown: str, **headers: str) -> int:
            return int((await request_session(method, shown, **headers))[0])

        async def log_in() -> str:
            answer, made = await request_session("POST", token)
            assert answer == 200
            return str(made["token"])

        assert await status("POST", "shoal_wrong") == 401
        assert await status("POST", token, Origin="https://a.example") == 403
        page, other, third = [await log_in() for _ in range(3)]
        assert len({token, page, other, third}) == 4
        assert (await request_session("GET", page))[1]["user"]["name"] == "ann"
        assert await request_session("POST", page) == (200, {"token": page}), (
            "a session token cannot extend its own lifetime"
        )
        assert [await status("DELETE", page), await status("GET", token)] == [204, 200]
        await wait_for_value(lambda: status("GET", page), 401)
        assert await status("DELETE", token) == 204, "logging out does not revoke a long-lived token"
        (page_shown,) = [one for one in await at.call("GET", f"{PATH}/ann/tokens") if one["ID"] == _token_id(third)]
        assert page_shown["Kind"] == "dashboard"
        await at.call("DELETE", f"{PATH}/ann/tokens/{_token_id(third)}")
        await wait_for_value(lambda: status("GET", third), 401)
        assert await status("GET", other) == 200
        await at.call("POST", f"{PATH}/ann/renew", {})
        await wait_for_value(lambda: status("GET", other), 401)


async def test_token_use_is_recorded_and_extends_the_session(at: UserApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(user_credentials, "SESSION_LIFETIME", timedelta(seconds=1000))
    token = await at.token("ann", "view")
    async with at.session() as browser:
        async with browser.post("/dashboard/session", headers={"Authorization": f"Bearer {token}"}) as answer:
            page = (await answer.json())["token"]

        async def tokens() -> dict[str, Any]:
            return {one["Kind"]: one for one in await at.call("GET", f"{PATH}/ann/tokens")}

        async def use_extends_expiry() -> bool:
            async with browser.get("/info", headers={"Authorization": f"Bearer {page}"}) as answer:
                assert answer.status == 200
            return (await tokens())["dashboard"]["Until"] > before["dashboard"]["Until"]

        before = await tokens()
        monkeypatch.setattr(users_api, "USE_REPORT_INTERVAL", 0.0)
        monkeypatch.setattr(user_credentials, "USE_RECORD_INTERVAL", timedelta(0))
        await wait_for_value(use_extends_expiry, True)
        assert "UsedAt" in (await tokens())["token"]


def _token_id(token: str) -> str:
    return users_api.credential_digest(token.encode()).hex()[:12]


async def wait_for_value(ask: Callable[[], Awaitable[Any]], wanted: Any) -> None:
    async with asyncio.timeout(60):
        while True:
            if await ask() == wanted:
                return
            await asyncio.sleep(0.05)


async def test_ticket_is_single_use_short_lived_and_bound_to_its_url(
    at: UserApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = await at.token("alice", "admin")
    async with at.session() as browser:

        async def ticket(**headers: str) -> str:
            async with browser.post(TICKET_PATH, params={"for": "/info?a=b%2Fc"}, headers=headers) as answer:
                return str((await answer.json()).get("ticket", answer.status))

        async def request_status(address: str, method: str = "GET") -> int:
            async with browser.request(method, URL(address, encoded=True)) as answer:
                return answer.status

        ours = {"Authorization": f"Bearer {token}"}
        assert [await ticket(), await ticket(Origin="https://a.example", **ours)] == ["401", "403"]
        good = await ticket(**ours)
        assert await request_status(f"/info?a=b&ticket={good}") == 401
        assert await request_status(f"/info?a=b%2Fc&ticket={good}", "POST") == 401
        assert [await request_status(f"/info?a=b%2Fc&ticket={good}") for _ in range(2)] == [200, 401]
        of_nobody = await ticket(**ours)
        monkeypatch.setattr(tickets, "TICKET_LIFETIME", 0.0)
        assert await request_status(f"/info?a=b%2Fc&ticket={await ticket(**ours)}") == 401
        await at.call("DELETE", f"{PATH}/alice")
        assert await request_status(f"/info?a=b%2Fc&ticket={of_nobody}") == 401


async def test_missing_dashboard_build_returns_503_with_instructions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dashboard, "DIST_DIR", tmp_path / "none")
    async with (
        serve_user_api(tmp_path, lambda _: [web.route("*", "/info", _echo_caller)], page=True) as at,
        at.session() as browser,
    ):
        status, sentence = await status_and_message(browser.get("/dashboard/"))
        assert (status, "make dashboard" in sentence) == (503, True)
