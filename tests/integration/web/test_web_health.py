"""Tests the health URL against the real HAProxy, in a private network namespace."""

import asyncio
import socket
from contextlib import closing
from pathlib import Path

from common.model import NodeDescription, WebRoute
from common.protocol.wire import WebSettings
from tests.harness.wait import eventually
from tests.harness.webproxy import ProxyTestbed, proxy_testbed, service
from worker.proxy.health import NodeHealth
from worker.proxy.plan import ProxyInputs

PORT = 8404
PROXY_V2_LOCAL = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
ENABLED = ProxyInputs(settings=WebSettings(health_port=PORT))
SHOP = service("shop", WebRoute(host="shop.example.com", tls="off"))


async def check(testbed: ProxyTestbed) -> tuple[int, str]:
    response = await testbed.get(f"http://node:{PORT}/health", outside=True)
    return response.status, response.body


async def wait_for_response(testbed: ProxyTestbed, *expected: object) -> None:
    async with asyncio.timeout(60):
        while await check(testbed) != expected:  # noqa: ASYNC110 (there is no event to wait for)
            await asyncio.sleep(0.05)


async def test_health_url_follows_the_node_and_ignores_its_routes(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(needs=ENABLED)
        await wait_for_response(testbed, 200, "ok")
        assert (await testbed.get("http://localhost/")).status == 0

        await testbed.set_services(service("crashed", *SHOP.web, tasks=()), needs=ENABLED)
        assert await check(testbed) == (200, "ok")

        pid = testbed.proxy.processes.pid
        testbed.proxy.health.set_state(NodeHealth.ISOLATED)
        await wait_for_response(testbed, 503, "isolated")
        testbed.restart()
        await testbed.set_services(SHOP, confirmed=False)
        assert await check(testbed) == (503, "isolated")
        testbed.proxy.health.set_state(NodeHealth.OK)
        await wait_for_response(testbed, 200, "ok")
        assert testbed.proxy.processes.pid == pid

        await testbed.set_services(SHOP)
        await wait_for_response(testbed, 0, "")


async def test_health_url_returns_after_a_boot_without_managers(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(SHOP, needs=ENABLED)
        await wait_for_response(testbed, 200, "ok")
        processes = testbed.proxy.processes
        testbed.restart()
        processes.drain_and_delete_files()
        await eventually(lambda: not processes.running_pids)

        await testbed.set_services(SHOP, confirmed=False)
        await wait_for_response(testbed, 200, "ok")


async def test_proxy_protocol_header_is_optional(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        trusted = [f"{testbed.host.outside_address}/32", "127.0.0.1/32"]
        settings = WebSettings(health_port=PORT, trusted=trusted, proxy_protocol=True)
        await testbed.set_services(SHOP, needs=ProxyInputs(settings=settings))

        for state, status in ((NodeHealth.OK, 200), (NodeHealth.ISOLATED, 503)):
            testbed.proxy.health.set_state(state)
            await wait_for_response(testbed, status, state)
            for header in (b"", b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n", PROXY_V2_LOCAL):
                response = await send_raw_check(header)
                assert response.startswith(f"HTTP/1.1 {status}")
                assert response.endswith(state)


async def send_raw_check(header: bytes) -> str:
    """Return everything that the proxy sends until it closes the connection."""
    async with asyncio.timeout(20):
        reader, writer = await asyncio.open_connection("127.0.0.1", PORT)
        with closing(writer):
            writer.write(header + b"GET /health HTTP/1.1\r\nHost: node\r\n\r\n")
            return (await reader.read()).decode()


async def test_port_conflict_is_reported_and_leaves_routes_working(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        with socket.create_server(("0.0.0.0", PORT)):
            await testbed.set_services(SHOP, needs=ENABLED)
            report = testbed.proxy.describe(NodeDescription())
            assert (report.health_port_error, report.proxy_error) == (f"port {PORT} is in use by another process", "")
            assert (await testbed.get("http://shop.example.com/")).status == 200
        await wait_for_response(testbed, 200, "ok")
        assert not testbed.proxy.health.error
