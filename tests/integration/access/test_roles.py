"""Tests user authentication and revocation on a node's TCP API."""

import asyncio
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from common.api import http
from common.auth import caller
from common.identity.requests import generate_key_and_csr
from manager.api.access.users import PATH
from tests.harness.manager import endless_response
from tests.harness.users import UserApi, serve_user_api


async def _echo_caller(_: web.Request) -> web.Response:
    return http.json_response(caller.current_caller())


@pytest.fixture
async def api(tmp_path: Path):
    async with serve_user_api(
        tmp_path, lambda _: [web.route("*", "/info", _echo_caller), web.get("/events", endless_response)]
    ) as user_api:
        yield user_api


async def _request_info(api: UserApi, method: str = "GET", **headers: str) -> tuple[int, dict]:
    async with api.session(**headers) as session, session.request(method, "/info") as response:
        return response.status, await response.json()


async def test_token_identifies_the_caller(api: UserApi) -> None:
    token = await api.create_token_user("alice", "admin")
    status, identity = await _request_info(api, Authorization=f"Bearer {token}")
    assert (status, identity["name"], identity["role"], identity["address"]) == (200, "alice", "admin", "127.0.0.1")
    for invalid_token in ("", "shoal_x", token[:-1], token + "0"):
        status, response = await _request_info(api, Authorization=f"Bearer {invalid_token}")
        assert status == 401
        assert token not in response["message"]


async def test_user_and_client_certificates_are_accepted_but_not_node_ones(api: UserApi) -> None:
    """Node certificates come from the same CA as user certificates, and possibly from the CA that grants root access."""
    contexts = {
        "alice": await api.create_certificate_user("alice", "admin"),
        "client": api.context(api.authority.issue("client", use="client")),
    }
    for name, context in contexts.items():
        async with api.session(context) as session, session.get("/info") as response:
            assert (response.status, (await response.json())["name"]) == (200, name)
    node = api.context()
    identity = await api.manager.join("manager")
    from common.identity.tls import load_tls_material

    load_tls_material(node, identity.keys.tls + identity.certificate, identity.roots)
    same_ca_node = api.context(api.authority.issue("node", use="both", unit="shoal-worker"))
    for context in (node, same_ca_node):
        async with api.session(context) as session, session.get("/info") as response:
            assert response.status == 401


@pytest.mark.parametrize(
    ("method", "path", "message"),
    [("DELETE", "alice?force=1", "your access was revoked"), ("POST", "alice/renew", "`shoal user renew alice`")],
)
async def test_revoked_certificate_is_explained(api: UserApi, method: str, path: str, message: str) -> None:
    context = await api.create_certificate_user("alice", "admin")
    await api.call(method, f"{PATH}/{path}", {"CSR": generate_key_and_csr()[1]})

    body: dict = {}
    async with asyncio.timeout(10), api.session(context) as session:
        while message not in body.get("message", ""):  # the node's cache follows the store
            async with session.get("/info") as response:
                body = await response.json()
    assert response.status == 401


async def test_anonymous_request_is_rejected_and_disconnected(api: UserApi) -> None:
    async with api.session() as session, session.post("/info", data=b"x" * 1000) as response:
        assert response.status == 401
        assert "shoal user create" in (await response.json())["message"]
        assert response.headers["Connection"] == "close"


@pytest.mark.parametrize("action", ["remove", "renew", "update"])
async def test_open_streams_are_closed_when_user_permissions_change(api: UserApi, action: str) -> None:
    token = await api.create_token_user("alice", "admin")
    async with api.session(Authorization=f"Bearer {token}") as session, session.get("/events") as response:
        assert await response.content.readany() == b"begun"
        match action:
            case "remove":
                await api.call("DELETE", f"{PATH}/alice?force=1")
            case "renew":
                await api.call("POST", f"{PATH}/alice/renew", {})
            case "update":
                await api.call("POST", f"{PATH}/alice/update?force=1", {"Role": "metrics"})
        with pytest.raises(aiohttp.ClientError):
            async with asyncio.timeout(10):
                await response.content.readany()
        async with session.get("/info") as next_response:
            assert next_response.status == (403 if action == "update" else 401)
