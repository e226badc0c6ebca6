"""Tests a real HAProxy whose successor is slow to start, as it is with thousands of certificates."""

import asyncio
from pathlib import Path

import pytest

from common.model import WebRoute
from tests.harness.wait import eventually
from tests.harness.webproxy import ProxyTestbed, proxy_testbed, service

ROUTE = WebRoute(host="app.example.com")
LIMITED = service("limited", WebRoute(host="limited.example.com", rate="5/s"))  # needs a reload
FIRST, SECOND, THIRD = TASKS = ("127.0.1.1", "127.0.1.2", "127.0.1.3")


def delay_reloads(testbed: ProxyTestbed, monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Make each new process start only once the returned event is set."""
    can_start = asyncio.Event()
    start = testbed.proxy.loader._start_process

    async def start_later() -> None:
        await can_start.wait()
        await start()

    monkeypatch.setattr(testbed.proxy.loader, "_start_process", start_later)
    return can_start


async def start_reload(testbed: ProxyTestbed) -> None:
    """Wait until the reconciler is blocked, so that it cannot overwrite the tasks that the test sends next."""
    await testbed.set_services(service("app", ROUTE, tasks=(FIRST,)), LIMITED)
    await eventually(lambda: testbed.proxy.loader.is_reloading, "the reload has started")


async def find_serving_task(testbed: ProxyTestbed) -> str:
    response = await testbed.get("https://app.example.com/")
    return response.echoed["task"] if response.status == 200 else ""


async def test_release_and_its_rollback_reach_the_process_that_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with proxy_testbed(tmp_path, *TASKS) as testbed:
        await testbed.set_services(service("app", ROUTE, tasks=(FIRST,)))
        old_pid = testbed.proxy.processes.pid
        can_start = delay_reloads(testbed, monkeypatch)
        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 1.5)

        await start_reload(testbed)
        served = [await find_serving_task(testbed)]
        for task in (SECOND, FIRST, THIRD):
            await testbed.set_services(service("app", ROUTE, tasks=(task,)), LIMITED)
            served.append(await find_serving_task(testbed))
        can_start.set()
        assert served == [FIRST, SECOND, FIRST, THIRD]

        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 600)
        await eventually(lambda: testbed.proxy.processes.pid != old_pid)
        await testbed.set_services(service("app", ROUTE, tasks=(SECOND,)), LIMITED)
        assert [await find_serving_task(testbed) for _ in TASKS] == [SECOND] * len(TASKS)


async def test_new_task_serves_before_its_predecessor_may_stop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with proxy_testbed(tmp_path, *TASKS) as testbed:
        await testbed.set_services(service("app", ROUTE, tasks=(FIRST,)))
        can_start = delay_reloads(testbed, monkeypatch)
        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 0.1)
        await start_reload(testbed)

        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 600)
        update = asyncio.create_task(testbed.set_services(service("app", ROUTE, tasks=(SECOND,)), LIMITED))
        try:
            async with asyncio.timeout(60):
                while await find_serving_task(testbed) != SECOND:  # noqa: ASYNC110 (each request takes a while)
                    await asyncio.sleep(0)
        finally:
            can_start.set()
            await update
        assert await find_serving_task(testbed) == SECOND


async def test_task_of_a_removed_route_gets_no_more_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with proxy_testbed(tmp_path, *TASKS) as testbed:
        await testbed.set_services(service("app", ROUTE, tasks=(FIRST,)))
        can_start = delay_reloads(testbed, monkeypatch)
        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 0.1)
        await start_reload(testbed)

        await testbed.set_services(LIMITED)
        served = await find_serving_task(testbed)
        can_start.set()

        monkeypatch.setattr("worker.proxy.proxy._UPDATE_TIMEOUT", 600)
        await testbed.set_services(service("app", ROUTE, tasks=(SECOND,)), LIMITED)  # waits for the reload
        assert served == ""
