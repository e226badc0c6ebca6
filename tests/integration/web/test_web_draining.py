"""Tests how the proxy holds requests for a replacement task, and how it releases the connections to a removed one."""

import asyncio
import io
import subprocess
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from common.model import WebRoute
from common.net.tcp_sockets import ESTABLISHED, process_net_dir, read_tcp_sockets
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.runtime_api import BACKEND_STATS

ROUTE, URL = WebRoute(host="shop.example.com"), "https://shop.example.com"
OLD, NEW = "127.0.1.1", "127.0.1.2"


@pytest.fixture
async def testbed(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path, OLD, NEW) as harness:
        await harness.set_services(service("s1", ROUTE, tasks=(OLD,)))
        yield harness


def count_connections(testbed: ProxyTestbed, address: str) -> int:
    sockets = read_tcp_sockets(process_net_dir(testbed.proxy.processes.pid), listening=False)
    return sum((s.state, str(s.local_address), s.local_port) == (ESTABLISHED, address, PORT) for s in sockets)


async def wait_until_request_arrives(testbed: ProxyTestbed) -> None:
    runtime = testbed.proxy.processes.runtime_api(testbed.proxy.processes.pid)
    async with asyncio.timeout(10):
        while not any(int(row["scur"]) for row in await runtime.get_counters(BACKEND_STATS)):  # noqa: ASYNC110 (polls HAProxy)
            await asyncio.sleep(0.02)


async def test_request_waits_only_while_a_replacement_is_starting(testbed: ProxyTestbed) -> None:
    pid, unavailable = testbed.proxy.processes.pid, service("s1", ROUTE, tasks=())
    await testbed.set_services(replace(unavailable, awaits_replacement=True))
    request = asyncio.create_task(testbed.get(URL, "--data", "order"))
    await wait_until_request_arrives(testbed)
    await testbed.set_services(service("s1", ROUTE, tasks=(NEW,)))
    assert (await request).echoed["task"] == NEW
    await testbed.set_services(unavailable)
    assert (await testbed.get(URL)).status == 503
    assert testbed.proxy.processes.pid == pid


async def test_connections_to_a_removed_task_close_when_their_requests_finish(testbed: ProxyTestbed) -> None:
    async with client_pinned_to(LOOPBACK_ADDRESS) as client:
        requests = asyncio.gather(*(client.get(f"{URL}/slow") for _ in range(20)))
        await eventually(lambda: count_connections(testbed, OLD) == 20)
        await testbed.set_services(service("s1", ROUTE, tasks=(NEW,)))
        assert {(await response.json())["task"] for response in await requests} == {OLD}
        async with asyncio.timeout(4):  # HAProxy would close only half of them after 5 seconds
            await eventually(lambda: not count_connections(testbed, OLD))


async def test_request_on_a_pooled_connection_is_retried_after_its_node_is_lost(testbed: ProxyTestbed) -> None:
    async with client_pinned_to(LOOPBACK_ADDRESS) as client:
        assert (await (await client.get(URL)).json())["task"] == OLD
        rules = f"table ip lost {{ chain input {{ type filter hook input priority 0; ip daddr {OLD} drop; }}; }}"
        await asyncio.to_thread(subprocess.run, ["nsenter", f"--net={testbed.host.inside}", "nft", rules], check=True)
        request = asyncio.ensure_future(client.get(URL))
        await wait_until_request_arrives(testbed)
        await testbed.set_services(service("s1", ROUTE, tasks=(NEW,)))
        async with asyncio.timeout(60):
            assert (await (await request).json())["task"] == NEW


async def test_removed_task_that_is_slow_to_read_still_gets_its_upload(testbed: ProxyTestbed) -> None:
    slow, size, accepted = "127.0.1.9", 20_000_000, asyncio.Event()

    async def respond_late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        accepted.set()
        await asyncio.sleep(4)  # the kernel sends four window probes in this time
        await reader.readexactly(size)
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    async with client_pinned_to(LOOPBACK_ADDRESS) as client, await asyncio.start_server(respond_late, slow, PORT):
        await testbed.set_services(service("s1", ROUTE, tasks=(slow,)))
        request = asyncio.ensure_future(client.post(URL, data=io.BytesIO(bytes(size))))
        await accepted.wait()
        await testbed.set_services(service("s1", ROUTE, tasks=(NEW,)))
        assert (await request).status == 204


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_finishing_task_loses_its_streams_and_keeps_its_upload(testbed: ProxyTestbed, is_replaced: bool) -> None:
    finishing, uploading, may_finish = "127.0.1.9", asyncio.Event(), asyncio.Event()

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if (await reader.readuntil(b"\r\n\r\n")).startswith(b"GET"):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
        else:
            uploading.set()
            await reader.readexactly(2)
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        await may_finish.wait()
        await asyncio.wait([request])
        writer.close()

    async def send_body() -> AsyncIterator[bytes]:
        yield b"a"
        await may_finish.wait()
        yield b"b"

    async with client_pinned_to(LOOPBACK_ADDRESS) as client, await asyncio.start_server(respond, finishing, PORT):
        websocket = await client.ws_connect(f"{URL}/socket")
        await testbed.set_services(service("s1", ROUTE, tasks=(finishing,)))
        events = await client.get(URL)
        request = asyncio.ensure_future(client.post(URL, data=send_body(), headers={"Content-Length": "2"}))
        await uploading.wait()

        others = [service("s2", WebRoute(host="other.example.com", compress=True))] if is_replaced else []
        serving = service("s1", ROUTE, tasks=(NEW,))
        await testbed.set_services(serving, *others)
        assert bool(testbed.proxy.processes.draining) == is_replaced
        current = await client.ws_connect(f"{URL}/socket")
        testbed.restart()

        stopping = service("s1", tasks=(OLD, finishing)).backends
        stopping = [replace(each, ready=False, closes_streams_at=datetime.now(UTC)) for each in stopping]
        await testbed.set_services(replace(serving, backends=[*serving.backends, *stopping]), *others)
        async with asyncio.timeout(20):
            assert (await websocket.receive()).type is not aiohttp.WSMsgType.TEXT
            with suppress(aiohttp.ClientPayloadError):
                await events.read()
        await eventually(lambda: (count_connections(testbed, OLD), count_connections(testbed, finishing)) == (0, 1))

        may_finish.set()
        assert (await request).status == 204
        await current.send_str("open")
        assert await current.receive_str() == f"{NEW} open"


async def test_connection_of_a_replaced_haproxy_keeps_its_service_busy(testbed: ProxyTestbed) -> None:
    async with client_pinned_to(LOOPBACK_ADDRESS) as client, client.ws_connect(f"{URL}/socket"):
        other = service("s2", WebRoute(host="other.example.com", compress=True), tasks=(NEW,))
        await testbed.set_services(service("s1", ROUTE, tasks=(OLD,)), other)
        assert testbed.proxy.processes.draining
        assert await testbed.proxy.traffic.idle_seconds(["s1", "s2"]) == {"s1": 0, "s2": float("inf")}
