"""Tests the limits for anonymous clients on a real TLS port."""

import asyncio
import select
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web
from structlog.testing import capture_logs

from common import log
from common.api import anonymous_connection, http, unauthenticated
from common.api.anonymous_budget import AnonymousBudget, Step
from common.errors import Forbidden
from common.net import tls_trust
from examples.lab.processes import load_factor
from tests.harness.certificates import CertificateAuthority
from tests.harness.wait import eventually

MAX_CONNECTIONS = 4
TOKEN = "Authorization: valid"


@dataclass
class Port:
    number: int
    tls: ssl.SSLContext
    writers: list[asyncio.StreamWriter] = field(default_factory=list)

    async def connect(self, source: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.number, ssl=self.tls, local_addr=(source, 0))
        self.writers.append(writer)
        return reader, writer

    async def exchange(self, data: bytes) -> bytes:
        """Return what the server sends until it closes the connection."""
        reader, writer = await self.connect()
        writer.write(data)
        return await read_to_end(reader)


async def read_to_end(reader: asyncio.StreamReader) -> bytes:
    with suppress(ConnectionError):
        return await reader.read()
    return b""


def format_request(*headers: str, path: str = "/", body: bytes = b"") -> bytes:
    lines = (f"POST {path} HTTP/1.1", "Host: x", f"Content-Length: {len(body)}", *headers, "", "")
    return "\r\n".join(lines).encode() + body


@web.middleware
async def authenticate(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    if request.path == "/public":
        return await count_body(request)
    if "Authorization" not in request.headers:
        raise Forbidden("no token")
    return await handler(request)


async def count_body(request: web.Request) -> web.Response:
    return web.Response(text=f"<{len(await request.read())}>")


@pytest.fixture
async def port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Port]:
    monkeypatch.setattr(http, "BACKLOG", MAX_CONNECTIONS)
    ca = CertificateAuthority(tmp_path / "ca")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*ca.issue("server", use="server"))

    app = http.create_http_application()
    app.middlewares.extend([authenticate, unauthenticated.admit_request])
    app.router.add_post("/", count_body)
    runner = http.create_http_runner(app)
    await runner.setup()

    listener = http.listen_tcp("127.0.0.1", 0)
    served = Port(listener.getsockname()[1], tls_trust.create_tls_client_context(ca.file))
    async with unauthenticated.serve_tls(runner, listener, tls):
        yield served
    for writer in served.writers:
        writer.transport.abort()
    await http.shutdown_server(runner)


async def test_anonymous_connection_gets_one_response_without_versions(port: Port) -> None:
    response = await port.exchange(format_request() * 3)
    assert response.count(b"HTTP/1.1 403") == 1
    assert b"Server: Shoal\r\n" in response


@pytest.mark.parametrize("iterations", range(8))
async def test_closed_port_ends_connections_before_their_handshake(iterations: int) -> None:
    runner = http.create_http_runner(http.create_http_application())
    await runner.setup()
    listener = http.listen_tcp("127.0.0.1", 0)

    with socket.create_connection(listener.getsockname()) as client:
        async with unauthenticated.serve_tls(runner, listener, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)):
            for _ in range(iterations):  # each is one stage of accepting the connection
                await asyncio.sleep(0)
        await http.shutdown_server(runner)

        readable, _, _ = select.select([client], [], [], 5)  # blocks the loop, so that no timer can close it
        assert readable


async def test_anonymous_request_closes_an_authenticated_connection(port: Port) -> None:
    response = await port.exchange(format_request(TOKEN) * 2 + format_request() * 2)
    assert (response.count(b"HTTP/1.1 200"), response.count(b"HTTP/1.1 403")) == (2, 1)


async def test_anonymous_requests_are_logged_once(port: Port, caplog: pytest.LogCaptureFixture) -> None:
    malformed = (
        b"\0\r\n\r\n",
        b"GET http://[ HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET http://x:y/ HTTP/1.1\r\nHost: x\r\n\r\n",
    )
    with capture_logs() as lines:
        for _ in range(3):
            await port.exchange(format_request())
        for data in malformed:
            await port.exchange(data)
    assert [(line["event"], line["address"]) for line in lines] == [("request rejected", "127.0.0.1")]
    assert not [record for record in caplog.records if log._should_log(record)]


async def test_headers_are_limited_until_the_client_authenticates(port: Port) -> None:
    large = format_request(TOKEN, "Connection: close", "Cookie: " + "a" * 2 * unauthenticated.MAX_UNAUTHENTICATED_HEAD)
    assert await port.exchange(large) == b""

    reader, writer = await port.connect()
    writer.write(format_request(TOKEN))
    await reader.readuntil(b"<0>")
    writer.write(large)
    assert b"200 OK" in await read_to_end(reader)


@pytest.mark.parametrize("path", ["/", "/public"])
async def test_large_body_arrives_whole(port: Port, path: str) -> None:
    request = format_request(TOKEN, "Connection: close", path=path, body=bytes(3_000_000))
    assert (await port.exchange(request)).endswith(b"<3000000>")


async def test_source_with_the_most_anonymous_connections_loses_its_oldest(port: Port) -> None:
    visitor_reader, visitor_writer = await port.connect("127.0.0.2")
    oldest, _ = await port.connect()
    for _ in range(MAX_CONNECTIONS - 1):
        await port.connect()
    await eventually(lambda: oldest.at_eof() or oldest.exception() is not None, timeout=5)

    visitor_writer.write(format_request(TOKEN))
    assert b"200 OK" in await visitor_reader.readline()


async def test_full_port_finishes_the_handshake_that_has_waited_longest(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise each retry would evict the handshake in progress, and more nodes than the limit could never reconnect."""
    waiting: list[Step] = []
    monkeypatch.setattr(AnonymousBudget, "submit", lambda _self, _source, step, **_: waiting.append(step))

    async def queue_node(number: int) -> None:
        count = len(waiting)
        _, writer = await asyncio.open_connection("127.0.0.1", port.number, local_addr=(f"127.0.1.{number}", 0))
        port.writers.append(writer)
        writer.write(b"\x16")  # the first byte of a handshake
        await eventually(lambda: len(waiting) > count)

    exchange = asyncio.create_task(port.exchange(format_request(TOKEN, "Connection: close")))
    await eventually(lambda: waiting)
    for number in range(1, MAX_CONNECTIONS):
        await queue_node(number)

    waiting[0]()
    await eventually(lambda: len(waiting) > MAX_CONNECTIONS)
    await queue_node(MAX_CONNECTIONS)

    monkeypatch.undo()
    for step in waiting[1:]:
        step()
    assert b"200 OK" in await exchange


async def test_authenticated_connection_needs_no_budget(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = await port.connect()
    writer.write(format_request(TOKEN))
    await reader.readuntil(b"<0>")
    anonymous_reader, anonymous_writer = await port.connect()

    waiting = []
    monkeypatch.setattr(AnonymousBudget, "submit", lambda _self, _source, step, **_: waiting.append(step))
    anonymous_writer.write(format_request())
    await eventually(lambda: waiting)
    writer.write(format_request(TOKEN, body=b"x"))
    await reader.readuntil(b"<1>")

    monkeypatch.undo()
    waiting[0]()
    assert b"403" in await anonymous_reader.readline()


async def test_waiting_for_a_turn_does_not_time_out(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    waiting = []
    monkeypatch.setattr(AnonymousBudget, "submit", lambda _self, _source, step, **_: waiting.append(step))
    monkeypatch.setattr(anonymous_connection, "UNAUTHENTICATED_TIMEOUT", 0.5 * load_factor())
    exchange = asyncio.create_task(port.exchange(format_request()))
    await eventually(lambda: waiting)

    silent_reader, silent_writer = await asyncio.open_connection("127.0.0.1", port.number)
    assert await read_to_end(silent_reader) == b""
    silent_writer.close()

    monkeypatch.undo()
    waiting[0]()
    assert b"403" in await exchange


async def test_abandoned_connection_gets_no_handshake(port: Port) -> None:
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        port.tls.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()

    reader, writer = await asyncio.open_connection("127.0.0.1", port.number)
    writer.write(hello.read())
    writer.write_eof()
    assert await read_to_end(reader) == b""
    writer.close()
