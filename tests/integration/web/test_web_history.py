"""Tests how the real HAProxy's requests are counted, timed and listed."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from common.model import WebRoute
from common.protocol.wire import NotableRequest, RequestFilter, RouteSample
from common.web.request_history import add_route_samples
from tests.harness.wait import eventually
from tests.harness.webproxy import ProxyTestbed, proxy_testbed, service
from worker.proxy.history import latency
from worker.proxy.log_records import RequestRecord

TASK = "127.0.1.1"
SHOP = WebRoute(host="shop.internal")
HELD = WebRoute(host="held.internal", port=8001)
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


@asynccontextmanager
async def held_backend() -> AsyncIterator[asyncio.Queue[asyncio.StreamWriter]]:
    """Yield the connections on which a request to HELD waits for the test to respond."""
    waiting: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        waiting.put_nowait(writer)

    async with await asyncio.start_server(accept, TASK, HELD.port):
        yield waiting


async def expect_counts(testbed: ProxyTestbed, route: WebRoute, *, total: int, failed: int, timed: int) -> RouteSample:
    """Wait until the route's unreported requests have these counts."""
    deadline = time.monotonic() + 30
    while True:
        sums = {route.host: RouteSample()}
        for samples in (await testbed.proxy.counters.read_unreported(route.host)).values():
            add_route_samples(sums, samples)
        sample = sums[route.host]
        if (sample.total, sample.failed, sum(sample.latencies.values())) == (total, failed, timed):
            return sample
        assert time.monotonic() < deadline, sample
        await asyncio.sleep(0.05)


def listed(testbed: ProxyTestbed) -> list[NotableRequest]:
    return testbed.proxy.notable_requests.list_latest([SHOP.host, HELD.host], RequestFilter())


async def test_slow_and_failed_requests_are_listed_once_without_secrets(tmp_path: Path) -> None:
    log = tmp_path / "access.log"
    async with proxy_testbed(tmp_path, log=log) as testbed, held_backend() as waiting:
        await testbed.set_services(service("shop", SHOP, HELD))
        slow = asyncio.create_task(testbed.get("https://held.internal/export?secret", "-d", "secret", "-b", "a=secret"))
        connection = await waiting.get()
        await testbed.get("https://shop.internal/status/500?secret")
        await testbed.get("https://shop.internal/events")  # takes as long as a slow request
        connection.write(RESPONSE)
        connection.close()
        await slow

        await eventually(lambda: log.exists() and "/export" in log.read_text())
        requests = {each.path: (each.method, each.status, each.task_id, each.cause) for each in listed(testbed)}
        assert requests["/export"] == ("POST", 200, TASK, "slow response")
        assert requests["/status/500"] == ("GET", 500, TASK, "sent by the application")
        assert len(requests) == len(listed(testbed))
        [bound] = (await expect_counts(testbed, HELD, total=1, failed=0, timed=1)).latencies
        assert bound > 1000

    assert log.read_text().count("/export") == 1
    assert "secret" not in (tmp_path / "root/requests.json").read_text()


async def test_ordinary_requests_are_counted_once_without_reaching_the_daemon(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(latency, "SLOW_REQUEST_TIME", 60)
    records: list[RequestRecord] = []
    async with proxy_testbed(tmp_path) as testbed:
        monkeypatch.setattr(testbed.proxy.failures, "observe", records.append)
        await testbed.set_services(service("shop", SHOP))
        await testbed.get("http://shop.internal/", "-L")  # the proxy's redirect is not timed
        await testbed.get("https://shop.internal/status/500")
        await expect_counts(testbed, SHOP, total=3, failed=1, timed=2)
        assert [record.status for record in records] == [500]

        testbed.proxy.counters.take_unreported()
        await testbed.get("https://shop.internal/")
        testbed.restart()
        await testbed.set_services(service("shop", SHOP))
        await expect_counts(testbed, SHOP, total=1, failed=0, timed=1)


async def test_requests_before_and_during_a_reload_are_counted(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed, held_backend() as waiting:
        marks = {HELD.host: (1.0, 0)}
        assert await testbed.proxy.counters.count_since(marks) == {}, "the deploy starts before its route exists"
        await testbed.set_services(service("shop", SHOP, HELD))
        await testbed.get("https://shop.internal/")
        requests = asyncio.gather(*(testbed.get("https://held.internal/", "-d", "") for _ in range(2)))
        connections = [await waiting.get(), await waiting.get()]

        await testbed.set_services(service("shop", SHOP, HELD, WebRoute(host="new.internal", hsts=True)))
        await eventually(lambda: bool(testbed.proxy.processes.draining))
        await testbed.get("https://shop.internal/")
        connections[0].write(RESPONSE)
        for connection in connections:
            connection.close()
        await requests

        await expect_counts(testbed, SHOP, total=2, failed=0, timed=2)
        await expect_counts(testbed, HELD, total=2, failed=1, timed=2)
        totals = (await testbed.proxy.counters.count_since(marks))[HELD.host]
        assert (totals.total, totals.failed) == (2, 1)


async def test_maintenance_pages_and_missing_tasks_do_not_count_as_load(tmp_path: Path) -> None:
    closed = WebRoute(host="closed.internal", maintenance=True)
    empty = WebRoute(host="empty.internal")
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(service("shop", SHOP, closed), service("empty", empty, tasks=()))
        counted = []
        for route in (SHOP, closed, empty):
            await testbed.get(f"https://{route.host}/status/500")
            sample = await expect_counts(testbed, route, total=1, failed=1, timed=1)
            counted.append(sum(sample.failures_by_minute.values()))
        assert counted == [1, 0, 0]
