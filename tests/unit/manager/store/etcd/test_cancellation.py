"""Tests that a request to an unresponsive etcd member can be canceled. Closing the log waits for every task that it cancels."""

import asyncio

import pytest
from aiohttp import web

from manager.store.etcd.client import EtcdClient
from tests.harness.serving import background_tasks, serving


async def test_cancellation_is_not_lost_when_the_attempt_times_out_simultaneously(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    received = asyncio.Event()

    async def never_respond(request: web.Request) -> web.Response:
        received.set()
        return await asyncio.Future[web.Response]()

    app = web.Application()
    app.router.add_post("/v3/kv/range", never_respond)
    loop = asyncio.get_running_loop()
    async with (
        serving(app, cancel=True) as address,
        EtcdClient([f"http://{address}"]) as client,
        background_tasks(client.range(b"key")) as [request],
    ):
        async with asyncio.timeout(30):
            await received.wait()
        # The next event loop iteration runs both the cancellation and the overdue timer before the request resumes.
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + 60)
        loop.call_soon(request.cancel)
        await asyncio.wait([request], timeout=30)
        assert request.cancelled()
