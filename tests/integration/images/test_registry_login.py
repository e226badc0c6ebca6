"""Tests `docker login` against a minimal registry in the daemon's namespace, with basic and bearer authentication."""

import asyncio
import base64
import json
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web

from tests.harness.daemon import Daemon
from tests.harness.netns import socket_in

VALID_AUTHORIZATION = "Basic " + base64.b64encode(b"me:right").decode()
ADDRESS = "127.0.0.1:5000"


@asynccontextmanager
async def fake_registry(shoald: Daemon, kind: str) -> AsyncIterator[None]:
    """Run a registry that requires authentication of `kind`: basic, bearer, oauth (identity tokens), an unknown scheme, or "" for none."""
    expected_authorization = {"bearer": "Bearer good", "oauth": "Bearer good", "": None}.get(kind, VALID_AUTHORIZATION)

    async def v2(request: web.Request) -> web.Response:
        if expected_authorization in (None, request.headers.get("Authorization")):
            return web.json_response({})
        bearer = f'Bearer realm="http://{ADDRESS}/token",service="test"'
        challenge = bearer if kind in ("bearer", "oauth") else f'{kind} realm="test"'
        return web.json_response({"errors": []}, status=401, headers={"WWW-Authenticate": challenge})

    async def token(request: web.Request) -> web.Response:
        if request.method == "POST":
            form = await request.post()
            assert (form["grant_type"], form["service"]) == ("refresh_token", "test")
            is_valid = form["refresh_token"] == "long"
            return web.json_response({"access_token": "good"} if is_valid else {}, status=200 if is_valid else 401)
        assert request.query["service"] == "test"
        if request.headers.get("Authorization") == VALID_AUTHORIZATION:
            refresh_token = (
                {"refresh_token": "long"} if kind == "oauth" and request.query["offline_token"] == "true" else {}
            )
            return web.json_response({"token": "good", **refresh_token})
        return web.json_response({"token": "for anonymous users"})

    app = web.Application()
    app.add_routes([web.get("/v2/", v2), web.get("/token", token), web.post("/token", token)])
    runner = web.AppRunner(app)
    await runner.setup()
    await web.SockSite(runner, socket_in(Path("/run/netns") / shoald.netns, ADDRESS)).start()
    try:
        yield
    finally:
        await runner.cleanup()


async def login(
    shoald: Daemon, config_dir: Path, password: str, address: str = ADDRESS
) -> subprocess.CompletedProcess[str]:
    return await asyncio.to_thread(
        subprocess.run,
        ["docker", "-H", shoald.url, "login", "--username", "me", "--password-stdin", address],
        input=password, capture_output=True, text=True, check=False, timeout=30,
        env={**os.environ, "DOCKER_CONFIG": str(config_dir)},
    )  # fmt: skip


@pytest.mark.parametrize("kind", ["basic", "bearer"])
async def test_login_accepts_correct_password_and_rejects_wrong_one(shoald: Daemon, tmp_path: Path, kind: str) -> None:
    async with fake_registry(shoald, kind):
        good = await login(shoald, tmp_path, "right")
        assert (good.returncode, good.stdout) == (0, "Login Succeeded\n"), good.stderr
        bad = await login(shoald, tmp_path, "wrong")
    assert bad.returncode == 1
    assert "login failed: incorrect username or password (status 401 from 127.0.0.1)" in bad.stderr


async def test_registry_without_authentication_accepts_any_login(shoald: Daemon, tmp_path: Path) -> None:
    async with fake_registry(shoald, ""):
        assert (await login(shoald, tmp_path, "any")).returncode == 0


async def test_unknown_scheme_and_unreachable_registry_are_reported(shoald: Daemon, tmp_path: Path) -> None:
    async with fake_registry(shoald, "Negotiate"):
        unknown = await login(shoald, tmp_path, "right")
    assert "requires an unsupported authentication scheme" in unknown.stderr
    unreachable = await login(shoald, tmp_path, "right", "127.0.0.1:5001")
    assert unreachable.returncode == 1
    assert "registry 127.0.0.1:5001 is unreachable" in unreachable.stderr
    body = ("-H", "Content-Type: application/json", "-d", '{"username": "me", "registrytoken": "x"}')
    assert "use a username and password" in shoald.curl("/auth", *body)


async def test_login_stores_identity_token_from_registry(shoald: Daemon, tmp_path: Path) -> None:
    async with fake_registry(shoald, "oauth"):
        assert (await login(shoald, tmp_path, "wrong")).returncode == 1
        good = await login(shoald, tmp_path, "right")
        assert good.returncode == 0, good.stderr
        stored = json.loads((tmp_path / "config.json").read_text())["auths"][ADDRESS]
        assert stored["identitytoken"] == "long"
        for token, status in (("long", "Login Succeeded"), ("another", "incorrect username or password")):
            credentials = json.dumps({"serveraddress": ADDRESS, "identitytoken": token})
            body = ("-H", "Content-Type: application/json", "-d", credentials)
            assert status in await asyncio.to_thread(shoald.curl, "/auth", *body)
