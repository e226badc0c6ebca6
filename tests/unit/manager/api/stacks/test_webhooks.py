"""Tests the webhooks of followed stacks: the manager's endpoints, and the daemon's check of each call."""

import asyncio
import hmac
from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from common.api import http, unauthenticated
from common.auth.caller import DEPLOY, VIEW, Caller
from common.errors import Unavailable
from common.identity.client import read_or_raise
from common.identity.identity import cluster_key_digest
from common.model import Cluster, Stack
from common.model.dashboard_domain import DashboardDomain
from common.protocol.webhook_api import WEBHOOK_CALL_PATH, WEBHOOK_SECRET_PATH
from manager.loops.cluster.key_rotation import QUEUE_KEY, KeyRotationLoop
from manager.stacks.gitops.webhook import read_webhook_secret
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.harness.api_requests import deploy_request, forwarded_headers, project
from tests.unit.manager.api.api import Api
from worker.api.domain import webhooks

STACK = "/shoal/v1/cluster/stacks/shop"
WEBHOOK = f"{STACK}/follow/webhook"
REPOSITORY = "https://git.example/shop.git"
URL = "https://shoal.example.com/hooks/shop"
BODY = b'{"zen": "Keep it simple."}'
HEADERS = ("X-Hub-Signature-256", "X-Gitea-Signature", "X-Forgejo-Signature", "X-Gitlab-Token")


class ManagerClient:
    """Stands in for the daemon's client of its manager."""

    def __init__(self, api: Api) -> None:
        self._api = api

    async def call(self, method: str, path: str, *, wait: bool, **params: str) -> bytes:
        async with self._api.client.request(method, path, params=params) as response:
            return await read_or_raise(response)


@pytest.fixture
async def git_server(manager: Api) -> AsyncIterator[TestClient[Any, Any]]:
    """Provide a client that calls the daemon's receiver."""
    app = http.create_http_application()
    app.router.add_routes([web.post("/hooks/{name:.*}", webhooks.WebhookReceiver(ManagerClient(manager)).receive)])
    async with TestClient(TestServer(app)) as client:
        yield client


@pytest.fixture
async def secret(manager: Api) -> str:
    await set_domain(manager, DashboardDomain(hostname="shoal.example.com", id="1"))
    await manager.post(STACK, deploy_request(project(web={})))
    await follow(manager)
    return (await manager.post(WEBHOOK, None))["Secret"]


async def set_domain(manager: Api, domain: DashboardDomain | None) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, dashboard_domain=domain))])


async def follow(manager: Api, **settings: Any) -> None:
    status, response = await manager.call("POST", f"{STACK}/follow", {"URL": REPOSITORY, **settings})
    assert status == 204, response


def get_stack(manager: Api) -> Stack:
    (stack,) = manager.store.view().all(Stack)
    return stack


def sign(secret: str, body: bytes = BODY, header: str = HEADERS[0]) -> dict[str, str]:
    signature = hmac.digest(secret.encode(), body, "sha256").hex()
    values = {"X-Hub-Signature-256": f"sha256={signature}", "X-Gitlab-Token": secret}
    return {header: values.get(header, signature)}


async def call(
    git_server: TestClient[Any, Any], headers: dict[str, str], body: Any = BODY, stack: str = "shop"
) -> tuple[int, str]:
    async with git_server.post(f"/hooks/{stack}", data=body, headers=headers) as response:
        return response.status, await response.text()


@pytest.mark.parametrize("header", HEADERS)
async def test_valid_call_changes_nothing_but_the_request_to_poll(
    manager: Api, git_server: TestClient[Any, Any], secret: str, header: str
) -> None:
    before = get_stack(manager)
    assert (await call(git_server, sign(secret, header=header)))[0] == 202

    after = get_stack(manager)
    assert after.webhook_called_at
    expected = replace(before, has_webhook_call=True, webhook_called_at=after.webhook_called_at)
    assert after == replace(expected, version=after.version, updated_at=after.updated_at)
    assert (await manager.get(WEBHOOK))["CalledAt"]


async def test_replayed_calls_write_once_and_are_not_audited(
    manager: Api, git_server: TestClient[Any, Any], secret: str
) -> None:
    revision = manager.store.view().revision
    responses = await asyncio.gather(*(call(git_server, sign(secret)) for _ in range(30)))
    assert {status for status, _ in responses} == {202}
    assert manager.store.view().revision == revision + 1
    assert not manager.store.audit_entries(revision)


async def test_wrong_secrets_and_unknown_stacks_get_the_same_response(
    manager: Api, git_server: TestClient[Any, Any], secret: str
) -> None:
    attempts = [
        call(git_server, {}),
        call(git_server, sign(secret), b"another body"),
        call(git_server, {"X-Gitlab-Token": "é"}),
        call(git_server, {}, stack=f"shop?token={secret}"),
        *(call(git_server, sign("wrong", header=header)) for header in HEADERS),
        *(call(git_server, sign("", header=header), stack="blog") for header in HEADERS),
        *(call(git_server, sign(secret), stack=name) for name in ("blog", "", "shop/", "%00", "%ff", "x" * 4000)),
    ]
    ((status, _),) = {*await asyncio.gather(*attempts)}
    assert status == 401
    assert not get_stack(manager).has_webhook_call


async def test_body_can_have_the_size_that_github_allows(git_server: TestClient[Any, Any], secret: str) -> None:
    megabyte = bytes(1 << 20)

    async def stream(megabytes: int) -> AsyncIterator[bytes]:
        for _ in range(megabytes):
            yield megabyte

    assert (await call(git_server, sign(secret, megabyte * 25), stream(25)))[0] == 202
    assert (await call(git_server, sign(secret, megabyte * 26), stream(26)))[0] == 413


async def test_stalled_body_times_out(
    git_server: TestClient[Any, Any], secret: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stall() -> AsyncIterator[bytes]:
        yield b"{"
        await asyncio.Event().wait()

    monkeypatch.setattr(unauthenticated, "BODY_TIMEOUT", 0.01)
    status, text = await call(git_server, sign(secret), stall())
    assert status == 400
    assert "timed out" in text


async def test_call_fails_without_a_quorum_and_hides_the_cause(
    manager: Api, git_server: TestClient[Any, Any], secret: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail() -> None:
        raise Unavailable("manager node2 is down")

    monkeypatch.setattr(manager.store, "barrier", fail)
    status, text = await call(git_server, sign(secret))
    assert status == 503
    assert "node2" not in text


async def test_secret_is_shown_only_once(manager: Api, secret: str) -> None:
    await manager.call("DELETE", WEBHOOK)
    issued = await manager.post(WEBHOOK, None, forwarded_headers(Caller("root")))
    assert issued["URL"] == URL
    assert await manager.get(WEBHOOK) == {"Exists": True, "URL": URL, "CalledAt": None}

    audit = manager.store.audit_entries()
    assert "WebhookSecret" in repr(audit)
    assert issued["Secret"] not in repr((audit, get_stack(manager), await manager.get(STACK)))
    assert (await manager.expect_error("POST", WEBHOOK))[0] == 409


async def test_rotation_and_removal_end_the_old_secret(
    manager: Api, git_server: TestClient[Any, Any], secret: str
) -> None:
    await call(git_server, sign(secret))
    rotated = (await manager.post(f"{WEBHOOK}/rotate", None))["Secret"]
    assert (await manager.get(WEBHOOK))["CalledAt"] is None
    assert [(await call(git_server, sign(each)))[0] for each in (secret, rotated)] == [401, 202]
    assert (await manager.get(WEBHOOK))["CalledAt"], "a call with the old secret was still waiting"

    await manager.call("DELETE", WEBHOOK)
    assert (await call(git_server, sign(rotated)))[0] == 401
    assert (await manager.expect_error("DELETE", WEBHOOK))[0] == 404
    assert (await manager.expect_error("POST", f"{WEBHOOK}/rotate"))[0] == 404


async def test_webhook_outlasts_new_settings_and_deploys(
    manager: Api, git_server: TestClient[Any, Any], secret: str
) -> None:
    await manager.post("/secrets/create", {"Name": "token", "Data": "dG9rZW4="})
    await follow(manager, Branch="next", Secret="token")
    await manager.post(STACK, deploy_request(project(web={"image": "web:2"})))
    await manager.post(f"{STACK}/rollback", None, to="1")
    assert (await call(git_server, sign(secret)))[0] == 202


@pytest.mark.parametrize("path", [f"{STACK}/follow", STACK])
async def test_webhook_ends_with_the_follow_or_the_stack(
    manager: Api, git_server: TestClient[Any, Any], secret: str, path: str
) -> None:
    assert (await manager.call("DELETE", path))[0] < 300
    await manager.settle()
    assert (await manager.expect_error("POST", WEBHOOK))[0] == 404
    await follow(manager)
    assert (await call(git_server, sign(secret)))[0] == 401


async def test_secret_is_encrypted_with_the_new_cluster_key(manager: Api, secret: str) -> None:
    key = b"k" * 32
    manager.vault.add_keys(key)
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, key=cluster_key_digest(key)))])
    changes = KeyRotationLoop(manager.vault).reconcile(manager.store.view(), QUEUE_KEY)
    await manager.store.commit([change for change in changes if isinstance(change, PutObject)])
    assert read_webhook_secret(manager.store.view(), "shop", Vault(key)) == secret.encode()


async def test_only_creation_needs_a_domain(manager: Api, secret: str) -> None:
    await set_domain(manager, None)
    assert (await manager.post(f"{WEBHOOK}/rotate", None))["URL"] == ""
    await manager.call("DELETE", WEBHOOK)
    status, message = await manager.expect_error("POST", WEBHOOK)
    assert status == 409
    assert "shoal cluster dashboard enable" in message


@pytest.mark.parametrize("user", [Caller("alice", DEPLOY, ("shop",)), Caller("vera", VIEW)])
async def test_only_admins_manage_webhooks(manager: Api, secret: str, user: Caller) -> None:
    for method, path in (("GET", WEBHOOK), ("POST", WEBHOOK), ("POST", f"{WEBHOOK}/rotate"), ("DELETE", WEBHOOK)):
        assert (await manager.expect_error(method, path, headers=forwarded_headers(user)))[0] == 403


async def test_no_user_can_use_the_endpoints_of_the_daemon(manager: Api, secret: str) -> None:
    headers = forwarded_headers(Caller("root"))
    for method, path in (("GET", WEBHOOK_SECRET_PATH), ("POST", WEBHOOK_CALL_PATH)):
        assert (await manager.expect_error(method, path, headers=headers, stack="shop"))[0] == 403
