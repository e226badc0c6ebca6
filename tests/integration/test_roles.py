"""Tests user authentication and revocation on a node's TCP API."""

import asyncio
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from common.api import http
from common.auth import caller
from manager.api.users import PATH
from tests.harness.manager import endless_response
from tests.harness.users import UserApi, serve_user_api


async def _echo_caller(_: web.Request) -> web.Response:
    return http.json_response(caller.current())


@pytest.fixture
async def at(tmp_path: Path):
    async with serve_user_api(
        tmp_path, lambda _: [web.route("*", "/info", _echo_caller), web.get("/events", endless_response)]
    ) as made:
        yield made


async def _request_info(at: UserApi, method: str = "GET", **headers: str) -> tuple[int, dict]:
    async with at.session(**headers) as session, session.request(method, "/info") as answer:
        return answer.status, await answer.json()


async def test_token_identifies_the_caller(at: UserApi) -> None:
    token = await at.token("alice", "admin")
    status, who = await _request_info(at, Authorization=f"Bearer {token}")
    assert (status, who["name"], who["role"], who["address"]) == (200, "alice", "admin", "127.0.0.1")
    for wrong in ("", "shoal_x", token[:-1], token + "0"):
        status, answer = await _request_info(at, Authorization=f"Bearer {wrong}")
        assert status == 401
        assert token not in answer["message"]


async def test_user_and_client_certificates_are_accepted_but_not_node_ones(at: UserApi) -> None:
    """Node certificates come from the same CA as user certificates, and possibly from the CA that grants root access."""
    contexts = {
        "alice": await at.certified("alice", "admin"),
        "client": at.context(at.authority.issue("client", use="client")),
    }
    for name, context in contexts.items():
        async with at.session(context) as session, session.get("/info") as answer:
            assert (answer.status, (await answer.json())["name"]) == (200, name)
    node = at.context()
    identity = await at.chief.join("manager")
    from common.identity.tls import load_tls_material

    load_tls_material(node, identity.keys.tls + identity.certificate, identity.roots)
    by_the_same_root = at.context(at.authority.issue("node", use="both", unit="shoal-worker"))
    for context in (node, by_the_same_root):
        async with at.session(context) as session, session.get("/info") as answer:
            assert answer.status == 401


async def test_anonymous_request_is_rejected_and_disconnected(at: UserApi) -> None:
    async with at.session() as session, session.post("/info", data=b"x" * 1000) as answer:
        assert answer.status == 401
        assert "shoal user create" in (await answer.json())["message"]
        assert answer.headers["Connection"] == "close"


@pytest.mark.parametrize("end", ["remove", "renew", "update"])
async def test_open_streams_are_closed_when_user_permissions_change(at: UserApi, end: str) -> None:
    token = await at.token("alice", "admin")
    async with at.session(Authorization=f"Bearer {token}") as session, session.get("/events") as answer:
        assert await answer.content.readany() == b"begun"
        match end:
            case "remove":
                await at.call("DELETE", f"{PATH}/alice")
            case "renew":
                await at.call("POST", f"{PATH}/alice/renew", {})
            case "update":
                await at.call("POST", f"{PATH}/alice/update", {"Role": "metrics"})
        with pytest.raises(aiohttp.ClientError):
            async with asyncio.timeout(10):
                await answer.content.readany()
        async with session.get("/info") as after:
            assert after.status == (403 if end == "update" else 401)
