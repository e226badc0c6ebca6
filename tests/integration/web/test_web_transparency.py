"""Tests that requests, responses and disconnects pass through the real HAProxy unchanged."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from itertools import count
from pathlib import Path

import pytest

from common.model import WebRoute
from common.model.web import ProxyListenConfig
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.version import check_haproxy_version

pytestmark = pytest.mark.debian_haproxy

HOST, SHOP_URL = "shop.example.com", "https://shop.example.com/"
RAW_PORT = PORT + 1
HTTP_VERSIONS = ("--http1.1", "--http2")
CHUNKED_HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\nTransfer-Encoding: chunked\r\n\r\n"
TIMEOUT = 20.0  # seconds


@pytest.fixture
async def testbed(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path) as harness:
        yield harness


@asynccontextmanager
async def raw_task(
    respond: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]],
) -> AsyncIterator[None]:
    """Run a task on RAW_PORT that reads the request's headers, calls `respond`, and closes the connection."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionResetError):
            await reader.readuntil(b"\r\n\r\n")
            await respond(reader, writer)

    async with await asyncio.start_server(handle, "127.0.1.1", RAW_PORT), asyncio.timeout(TIMEOUT):
        yield


async def curl_exit_code(*options: str) -> int:
    command = ("curl", "-sk", "-o", "/dev/null", "--connect-to", f"::{LOOPBACK_ADDRESS}:", *options, SHOP_URL)
    return await (await asyncio.create_subprocess_exec(*command)).wait()


async def test_paths_queries_and_large_headers_arrive_unchanged(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host=HOST), WebRoute(host=HOST, path="/api", strip=True)),
        service("s2", WebRoute(host=HOST, path="/doc", strip=True, string_prefix=True)),
    )
    for sent, received in (
        ("sso?state=a%7Eb%2dc%2E&bad=%zz", "/sso?state=a%7Eb%2dc%2E&bad=%zz"),
        ("api/a%7E//b%2f?c=%7E", "/a%7E//b%2f?c=%7E"),
        ("api/%2E./api/a", "/a"),
        ("docs/a", "/s/a"),
        ("doc/a", "/a"),
        ("doc", "/"),
    ):
        assert (await testbed.get(f"{SHOP_URL}{sent}")).echoed["path"] == received
    cookie = f"a={'x' * 25_000}"
    for version in HTTP_VERSIONS:
        assert (await testbed.get(SHOP_URL, version, "-H", f"Cookie: {cookie}")).echoed["headers"]["cookie"] == cookie
        assert (await testbed.get(f"{SHOP_URL}?{cookie}", version)).echoed["path"] == f"/?{cookie}"
        assert "x-199" in (await testbed.get(f"{SHOP_URL}headers/200", version)).headers


@pytest.mark.parametrize("version", HTTP_VERSIONS)
async def test_truncated_response_is_an_error_for_the_client(testbed: ProxyTestbed, version: str) -> None:
    if version == "--http2" and await check_haproxy_version() < (3, 0):
        pytest.skip("needs HAProxy 3")  # version 2 ends an HTTP/2 stream normally when the task fails

    async def die_after_one_chunk(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(CHUNKED_HEAD % b"text/plain" + b"4\r\nrow1\r\n")
        await eventually(lambda: output.exists() and output.stat().st_size)

    output = testbed.directory / "headers"
    await testbed.set_services(service("s1", WebRoute(host=HOST, port=RAW_PORT)))
    async with raw_task(die_after_one_chunk):
        assert await curl_exit_code(version, "--dump-header", str(output)) != 0


@pytest.mark.parametrize("compress", [False, True])
async def test_task_sees_that_the_client_disconnected(testbed: ProxyTestbed, compress: bool) -> None:
    events = asyncio.Queue[str]()

    async def wait_for_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        events.put_nowait("request")
        with suppress(ConnectionResetError):
            await reader.read()
        events.put_nowait("closed")

    await testbed.set_services(service("s1", WebRoute(host=HOST, port=RAW_PORT, compress=compress)))
    async with raw_task(wait_for_close):
        for version in HTTP_VERSIONS:
            curl = await asyncio.create_subprocess_exec(
                "curl", "-sk", version, "--connect-to", "::127.0.0.1:", SHOP_URL
            )
            assert await events.get() == "request"
            curl.kill()
            await curl.wait()
            assert await events.get() == "closed"


async def test_compression_does_not_hold_back_a_streamed_chunk(testbed: ProxyTestbed) -> None:
    async def send_one_line(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(CHUNKED_HEAD % b"application/json" + b'8\r\n{"n":1}\n\r\n')
        await reader.read()

    await testbed.set_services(service("s1", WebRoute(host=HOST, port=RAW_PORT, compress=True)))
    async with raw_task(send_one_line), client_pinned_to(LOOPBACK_ADDRESS) as client, client.get(SHOP_URL) as response:
        assert await response.content.readline() == b'{"n":1}\n'
        assert response.headers.get("Content-Encoding") != "identity"


async def test_chunked_page_is_compressed(testbed: ProxyTestbed) -> None:
    """The first attempt gets no response, because inspecting responses must not prevent retries."""
    attempts = count()

    async def send_page(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not next(attempts):
            return
        writer.write(CHUNKED_HEAD % b"text/html" + b"100\r\n%s\r\n" % (b"x" * 256) * 1000 + b"0\r\n\r\n")
        await reader.read()

    await testbed.set_services(service("s1", WebRoute(host=HOST, port=RAW_PORT, compress=True)))
    async with raw_task(send_page):
        response = await testbed.get(SHOP_URL, "--compressed")
    assert (response.headers["content-encoding"], response.body) == ("gzip", "x" * 256 * 1000)


async def test_proxy_listens_on_the_configured_address_and_ports(testbed: ProxyTestbed) -> None:
    endpoint = service("s1", WebRoute(host=HOST, redirect_from=["www.example.com"]))
    await testbed.set_services(endpoint)
    testbed.listen = ProxyListenConfig(addresses=[LOOPBACK_ADDRESS, "192.0.2.9"], http_port=8080, https_port=8443)
    testbed.restart()
    await testbed.set_services(endpoint)
    url = f"https://{HOST}:8443/"
    assert (await testbed.get(url)).echoed["headers"]["x-forwarded-port"] == "8443"
    assert [(await testbed.get(SHOP_URL)).status, (await testbed.get(url, outside=True)).status] == [0, 0]
    for host in (HOST, "www.example.com"):
        assert (await testbed.get(f"http://{host}:8080/")).headers["location"] == url
    behind_router = await testbed.get(f"http://{HOST}:8080/", "-H", f"Host: {HOST}")
    assert behind_router.headers["location"] == SHOP_URL
    assert "does not have the address 192.0.2.9" in testbed.proxy.error
