"""Tests scraping autoscaling metrics from a real HTTP server on the loopback interface."""

import asyncio
import socket
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import web

from common.protocol.wire import MetricRequest
from worker.agent.status import scrape
from worker.engine.container.container import TASK_LABEL


async def hanging_handler(_: web.Request) -> web.Response:
    await asyncio.sleep(3600)
    return web.Response()


def text_handler(text: str, status: int = 200) -> Any:
    async def handle_request(_: web.Request) -> web.Response:
        return web.Response(text=text, status=status, headers={"Location": "/length"})

    return handle_request


HANDLERS = {
    "/length": text_handler(" 12.5\n"),
    "/metrics": text_handler('jobs{a="b"} 3\njobs 4\n'),
    "/words": text_handler("a few"),
    "/less": text_handler("-1"),
    "/nan": text_handler("nan"),
    "/broken": text_handler("12", 500),
    "/moved": text_handler("12", 302),
    "/endless": text_handler("1" * 2000),
    "/late": hanging_handler,
}


class FakeNetworks:
    """Fake networking for one container, in which the name "queue" resolves to this process."""

    def resolve_address(self, name: str, networks: list[str]) -> str:
        return "127.0.0.1" if (name, networks) == ("queue", ["work"]) else ""

    async def open_socket(self, _: str, __: str) -> socket.socket:
        return socket.socket()


@pytest.fixture
async def port() -> AsyncIterator[int]:
    app = web.Application()
    app.add_routes([web.get(path, handler) for path, handler in HANDLERS.items()])
    runner = web.AppRunner(app, handler_cancellation=True)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    yield runner.addresses[0][1]
    await runner.cleanup()


def fake_networks_and_containers(*, running: bool = True) -> Any:
    container = SimpleNamespace(id="c", running=running, labels={TASK_LABEL: "t"})
    return FakeNetworks(), SimpleNamespace(list=lambda: [container])


@pytest.mark.parametrize(
    ("path", "metric", "expected"),
    [
        ("/length", "", 12.5),
        ("/metrics", "jobs", 7.0),
        ("/metrics", 'jobs{a="b"}', 3.0),
        ("/metrics", "tasks", "metric tasks not found in the response"),
        ("/words", "", "'a few' is not a number"),
        ("/less", "", "-1 is not a finite, non-negative number"),
        ("/nan", "", "nan is not a finite, non-negative number"),
        ("/broken", "", "unexpected HTTP status 500"),
        ("/moved", "", "unexpected HTTP status 302"),
        ("/endless", "", "the response exceeds 1000 bytes"),
        ("/late", "", "timed out after 0.2 seconds"),
    ],
)
async def test_scrape_returns_a_number_or_an_error_message(
    port: int, path: str, metric: str, expected: float | str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrape, "MAX_RESPONSE_SIZE", 1000)
    monkeypatch.setattr(scrape, "SCRAPE_TIMEOUT", 0.2 if path == "/late" else 120)
    request = MetricRequest(task="t", url=f"http://queue:{port}{path}", metric=metric, networks=["work"])
    assert await scrape.scrape_metric(*fake_networks_and_containers(), request) == expected


async def test_scrape_reports_why_the_target_is_unreachable(port: int) -> None:
    url = f"http://queue:{port}/length"
    wrong_network = MetricRequest(task="t", url=url, networks=["other"])
    assert (
        await scrape.scrape_metric(*fake_networks_and_containers(), wrong_network)
        == "queue does not resolve to a running task on the service's networks"
    )
    request = MetricRequest(task="t", url=url, networks=["work"])
    assert (
        await scrape.scrape_metric(*fake_networks_and_containers(running=False), request)
        == "no running task to send the request from"
    )
    with socket.socket() as bound_socket:
        bound_socket.bind(("127.0.0.1", 0))
        url = f"http://localhost:{bound_socket.getsockname()[1]}/"
        assert (
            await scrape.scrape_metric(*fake_networks_and_containers(), MetricRequest(task="t", url=url))
            == "Connection refused"
        )
