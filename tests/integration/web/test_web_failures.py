"""Tests how the real HAProxy's failed requests are logged and counted."""

import asyncio
import json
from collections import Counter, defaultdict
from pathlib import Path

from msgspec.structs import replace

from common.model import NodeDescription, WebRoute
from common.protocol.wire import RequestCounts, ResponseCounts, ServiceResponses
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.accesslog import MAX_ERRORS_PER_SECOND

SHOP = WebRoute(host="shop.internal")


def counts(testbed: ProxyTestbed) -> RequestCounts:
    return testbed.proxy.failures.report([SHOP.host])[SHOP.host]


def suspected(testbed: ProxyTestbed) -> list[str]:
    return [*testbed.proxy.describe(NodeDescription()).suspected_routes]


async def test_own_errors_are_logged_with_their_cause_by_default(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed, client_pinned_to(LOOPBACK_ADDRESS) as client:
        await testbed.set_services(
            service("shop", SHOP, WebRoute(host="slow.internal", timeout=100_000_000)),
            service("closed", WebRoute(host="closed.internal", maintenance=True)),
            service("empty", WebRoute(host="empty.internal"), tasks=()),
            service("refusing", WebRoute(host="refusing.internal", port=1)),
        )
        for url in (
            *("shop.internal/", "shop.internal/status/502", "shop.internal/headers/1100", "slow.internal/slow"),
            *("closed.internal/", "empty.internal/") * 50,
            "refusing.internal/last",
        ):
            await (await client.get(f"https://{url}?token=secret")).read()
        await eventually(lambda: testbed.error_log.exists() and "/last" in testbed.error_log.read_text())
        assert suspected(testbed) == []

    text = testbed.error_log.read_text()
    lines = [json.loads(line) for line in text.splitlines()]
    assert "secret" not in text
    assert {(line["service"], line["path"], line["status"], line["cause"]) for line in lines} == {
        ("shop", "/headers/1100", 502, "the task's response is not valid HTTP, or its headers are too large"),
        ("shop", "/slow", 504, "the task did not respond within the route's timeout"),
        ("closed", "/", 503, "the route is in maintenance or disabled, or its authentication is unavailable"),
        ("empty", "/", 503, "no task is ready"),
        ("refusing", "/last", 503, "the task refused the connection or is unreachable"),
    }
    seconds = [line["time"].partition(".")[0] for line in lines if line["service"] == "empty"]
    assert max(map(seconds.count, seconds)) <= MAX_ERRORS_PER_SECOND


async def test_visitors_behind_one_address_are_counted_across_a_reload(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(service("shop", SHOP))
        for number in range(5):
            await testbed.get(f"https://shop.internal/status/500?{number}", "-H", "X-Forwarded-For: 192.0.2.99")
        await eventually(lambda: counts(testbed).ignored == 5)
        assert suspected(testbed) == []

        await testbed.get("https://shop.internal/")
        for number in range(3):  # the redirect to HTTPS is no success
            await testbed.get("http://shop.internal/status/500", "-L", "-H", f"X-Forwarded-For: 192.0.2.{number}")
        await eventually(lambda: suspected(testbed) == [SHOP.host] and counts(testbed).succeeded == 1)

        old_pid = testbed.proxy.processes.pid
        await testbed.set_services(service("shop", SHOP, WebRoute(host="new.internal", hsts=True)))
        assert testbed.proxy.processes.pid != old_pid
        await testbed.get("https://shop.internal/")
        await eventually(lambda: counts(testbed).succeeded == 2)
        assert suspected(testbed) == [SHOP.host]


async def test_redirects_to_a_failing_page_are_not_successes(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(service("shop", SHOP))
        await testbed.get("https://shop.internal/status/500")
        await eventually(lambda: counts(testbed).ignored == 1)

        for number in range(4):
            for status in (302, 500):
                await testbed.get(f"https://shop.internal/status/{status}", "-H", f"X-Forwarded-For: 192.0.2.{number}")
        await eventually(lambda: counts(testbed).failed == 4)
        assert suspected(testbed) == [SHOP.host]


async def test_totals_restart_with_a_later_release_but_not_with_a_reload(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed, client_pinned_to(LOOPBACK_ADDRESS) as client:

        async def count_after(release: int, *paths: str) -> tuple[int, int]:
            for path in paths:
                await (await client.get(f"https://{SHOP.host}{path}", headers={"Connection": "close"})).read()
            totals = (await testbed.proxy.counters.count_since({SHOP.host: (0, release)}))[SHOP.host]
            return totals.failed, totals.total

        await testbed.set_services(service("shop", SHOP))
        assert await count_after(1) == (0, 0)
        assert await count_after(1, "/", "/status/404", "/status/500", "/headers/1100") == (2, 4)
        assert await count_after(0) == (2, 4), "a manager that lags behind restarts nothing"
        assert await count_after(2) == (0, 0)
        assert await count_after(2, "/") == (0, 1)

        testbed.proxy.loader.require_reload()
        await testbed.set_services(service("shop", SHOP), service("blog", WebRoute(host="blog.internal")))
        assert await count_after(2, "/status/500") == (1, 2)


async def test_responses_are_counted_by_task_without_the_proxys_own(tmp_path: Path) -> None:
    old, new = "127.0.1.1", "127.0.1.2"
    routes = (SHOP, WebRoute(host="closed.internal", maintenance=True))
    totals: defaultdict[str, ResponseCounts] = defaultdict(ResponseCounts)
    failed_routes: Counter[str] = Counter()

    async with proxy_testbed(tmp_path, old, new) as testbed, client_pinned_to(LOOPBACK_ADDRESS) as client:

        async def get(*urls: str) -> None:
            for url in urls:
                await (await client.get(url, allow_redirects=False)).read()

        async def poll() -> ServiceResponses:
            responses = (await testbed.proxy.task_responses.take_counts(["shop", "unknown"]))["shop"]
            failed_routes.update(responses.failed_routes)
            for task, counts in responses.tasks.items():
                totals[task] += counts
            return responses

        async def poll_until(expected: dict[str, ResponseCounts]) -> None:
            async with asyncio.timeout(30):
                while totals != expected:
                    await poll()

        await testbed.set_services(service("shop", *routes, tasks=(old,)))
        assert await poll() == ServiceResponses()
        await get("https://shop.internal/", "https://shop.internal/status/404")
        assert (await poll()).earlier == ResponseCounts(succeeded=2)

        endpoint = service("shop", *routes, tasks=(old, new))
        endpoint.backends[1] = replace(endpoint.backends[1], preferred=True)
        await testbed.set_services(endpoint)
        await get("https://closed.internal/", "http://shop.internal/")  # the maintenance page and the redirect to HTTPS
        await get(*(f"https://shop.internal{path}" for path in ("/", "/status/500", "/status/503", "/headers/1100")))
        expected = {old: ResponseCounts(succeeded=2), new: ResponseCounts(succeeded=1, failed=3)}
        await poll_until(expected)
        assert failed_routes == {SHOP.host: 3}

        testbed.proxy.loader.require_reload()
        await testbed.set_services(endpoint, service("blog", WebRoute(host="blog.internal"), tasks=()))
        assert (await poll()).tasks == {}
        await get("https://shop.internal/")
        await poll_until(expected | {new: ResponseCounts(succeeded=2, failed=3)})
