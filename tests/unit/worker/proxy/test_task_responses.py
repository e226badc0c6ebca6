"""Tests which responses a node attributes to the old and the new tasks of an update."""

import time
from typing import Any

import pytest

from common.model import WebRoute
from common.protocol.wire import ResponseCounts, ServiceResponses
from worker.proxy.failures.monitor import SUCCESS_COLUMNS, RequestFailureMonitor
from worker.proxy.failures.task_responses import TaskResponseCounter
from worker.proxy.log_records import RequestRecord
from worker.proxy.sites import ProxySite, ServiceBackendPool

ROUTE = "s1.example.com"
ADDRESSES = {"old": "10.0.0.1", "new": "10.0.0.2"}


class FakeProxy:
    """Stands in for HAProxy, with one server for each task."""

    pid = 1

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, Any]] = {
            task: {"svname": f"s1.{task}", "addr": f"{address}:80", "status": "UP", "hrsp_5xx": 0}
            | dict.fromkeys(SUCCESS_COLUMNS, 0)
            for task, address in ADDRESSES.items()
        }
        sites = [ProxySite(ROUTE, (ServiceBackendPool("s1", WebRoute(host=ROUTE)),))]
        self._monitor = RequestFailureMonitor(self)
        self._monitor.set_sites(sites)
        self._counter = TaskResponseCounter(self, self._monitor)
        self._counter.set_sites(sites, {address: task for task, address in ADDRESSES.items()})

    def runtime_api(self, pid: int) -> "FakeProxy":
        return self

    async def get_counters(self, kind: int, backend: str) -> list[dict[str, Any]]:
        return [*self.rows.values()]

    async def fail(self, task: str, path: str, count: int) -> None:
        server = f"s1.{task}"
        record = RequestRecord(time.time(), "", 500, 0, 0, ROUTE, server, ADDRESSES[task], "GET", ROUTE, path, "--", "")
        for _ in range(count):
            self.rows[task]["hrsp_5xx"] += 1
            self._monitor.observe(record)
            self._counter.observe(record)
            await self._monitor._poll(ROUTE)

    async def poll(self) -> ServiceResponses:
        return (await self._counter.take_counts(["s1"]))["s1"]


@pytest.fixture
def proxy() -> FakeProxy:
    proxy = FakeProxy()
    proxy.rows["old"]["hrsp_2xx"] = 8
    return proxy


async def test_errors_of_a_rolled_back_release_do_not_count_against_the_old_task(proxy: FakeProxy) -> None:
    await proxy.fail("new", "/", 10)
    proxy.rows["new"]["status"] = "MAINT"
    assert (await proxy.poll()).earlier == ResponseCounts(succeeded=5)

    await proxy.fail("old", "/", 2)
    assert (await proxy.poll()).earlier == ResponseCounts(failed=12)


@pytest.mark.parametrize(("path", "expected"), [("/broken", 3), ("/", 13)])
async def test_client_that_already_failed_on_one_path_does_not_count(
    proxy: FakeProxy, path: str, expected: int
) -> None:
    await proxy.fail("old", path, 3)
    for _ in range(2):
        await proxy.poll()
        await proxy.fail("new", path, 10)
        await proxy.fail("new", "/cart", 3)
    assert (await proxy.poll()).tasks["new"].failed == expected
