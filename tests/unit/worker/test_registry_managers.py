"""Tests how a worker's registry calls managers: it skips unreachable ones and retries with longer timeouts."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from aiohttp import web

from common.errors import Unavailable
from common.identity.client import RequestTimeout
from common.identity.tls import NodeTlsContexts
from common.settings import DaemonSettings
from tests.harness.identities import RootIssuer
from tests.harness.ports import free_port
from tests.harness.serving import serving
from worker.api.images import registry_managers
from worker.api.images.registry_managers import RetryingManagerClient
from worker.membership.manager_api import LocalManagerClient


class FakeRequest(msgspec.Struct):
    text: str = "locate blob"


async def test_slow_managers_are_retried_with_a_longer_timeout(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(registry_managers, "_REQUEST_TIMEOUTS", (RequestTimeout(0.05), RequestTimeout(30)))
    root, received, respond = RootIssuer(), asyncio.Semaphore(0), asyncio.Event()

    async def handle_request(request: web.Request) -> web.Response:
        received.release()
        await respond.wait()
        return web.Response(body=b"worker2")

    app = web.Application()
    app.router.add_post("/ask", handle_request)
    unreachable = f"127.0.0.1:{free_port()}"
    async with serving(app, tls=NodeTlsContexts(root.identity("manager")).server) as address:
        identity = SimpleNamespace(managers=[unreachable, address])
        membership: Any = SimpleNamespace(
            runs_manager=False,
            identity=identity,
            managers=lambda: identity.managers,
            client_context=lambda: NodeTlsContexts(root.identity("worker", "worker")).client,
        )
        async with LocalManagerClient(DaemonSettings(state=tmp_path), membership) as manager:
            call = asyncio.create_task(RetryingManagerClient(manager, membership).call("/ask", FakeRequest()))
            await asyncio.wait_for(received.acquire(), 30)
            respond.set()
            assert await call == b"worker2"
            monkeypatch.setattr(registry_managers, "LEADER_WAIT_TIMEOUT", 0.0)
            identity.managers.pop()
            with pytest.raises(Unavailable, match=f"the manager at {unreachable} is unreachable"):
                await RetryingManagerClient(manager, membership).call("/ask", FakeRequest())


async def test_request_is_retried_across_a_leader_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_managers, "_RETRY_DELAY", 0.0)
    responses: list[bytes | Unavailable] = [Unavailable("the leader changed"), Unavailable("no leader"), b"done"]

    async def next_response(*_: object) -> bytes:
        response = responses.pop(0)
        if isinstance(response, Unavailable):
            raise response
        return response

    manager: Any = SimpleNamespace(call_any=next_response)
    membership: Any = SimpleNamespace(managers=lambda: ["one:2377"])
    assert await RetryingManagerClient(manager, membership).call("/ask", FakeRequest()) == b"done"
