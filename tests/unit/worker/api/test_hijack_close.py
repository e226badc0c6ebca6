"""Tests that a client receives all output if the server closes a hijacked connection while the client is still sending."""

import asyncio
import fcntl
import os
import socket
import ssl
import termios
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
from aiohttp import web

from cli.api.tls_half_close import encrypt_close_notify
from tests.harness.wait import eventually
from tests.unit.cli.api.test_tls import make_certificate
from worker.api.http import RAW_STREAM_TYPE, hijack

Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
UPGRADE_REQUEST = b"POST / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
INPUT, OUTPUT = b"y" * (8 << 20), b"x" * (3 << 20)  # both exceed the socket buffers


async def serve(request: web.Request) -> web.StreamResponse:
    """Respond without reading the client's input."""
    client = await hijack(request, RAW_STREAM_TYPE)
    if "quiet" in request.query:
        await client.send(b"x")
        return client
    transport = request.transport
    assert isinstance(transport, asyncio.Transport)
    connection = transport.get_extra_info("socket")
    await eventually(lambda: not transport.is_reading() and any(fcntl.ioctl(connection, termios.FIONREAD, bytes(4))))
    await client.send(OUTPUT)
    return client


@pytest.mark.parametrize("kind", ["unix", "tcp", "tls"])
async def test_client_gets_all_output_and_eof_even_while_still_sending(kind: str, tmp_path: Path) -> None:
    app = web.Application()
    app.router.add_post("/", serve)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        connect = await _listen(runner, kind, tmp_path)
        for head, output in ((UPGRADE_REQUEST + INPUT, OUTPUT), (UPGRADE_REQUEST.replace(b"/", b"/?quiet", 1), b"x")):
            reader, writer = await connect()
            writer.write(head)
            async with asyncio.timeout(30):
                received = await reader.read()
            writer.close()
            assert received.partition(b"\r\n\r\n")[2] == output
    finally:
        await runner.cleanup()


async def _listen(runner: web.AppRunner, kind: str, directory: Path) -> Connect:
    if kind == "unix":
        await web.UnixSite(runner, str(directory / "socket")).start()
        return lambda: asyncio.open_unix_connection(directory / "socket")
    files = make_certificate(directory)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.cert, files.key)
    client = ssl.create_default_context(cafile=files.ca)
    tls = kind == "tls"
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=server if tls else None).start()
    port = runner.addresses[0][1]
    tls_options = {"ssl": client, "server_hostname": "localhost"} if tls else {}
    return lambda: asyncio.open_connection("127.0.0.1", port, **tls_options)


async def test_slow_tls_client_that_has_closed_its_input_gets_the_end_of_the_output(tmp_path: Path) -> None:
    async def send_after_eof(request: web.Request) -> web.StreamResponse:
        request.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        client = await hijack(request, RAW_STREAM_TYPE)
        assert await client.read() == b""
        await client.send(OUTPUT)  # most of it is still queued when the handler returns
        return client

    def receive(port: int) -> bytes:
        context = ssl.create_default_context(cafile=files.ca)
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 60), server_hostname="localhost") as tls:
            tls.sendall(UPGRADE_REQUEST)
            assert tls.recv(4096).endswith(b"\r\n\r\n")
            tls.setblocking(False)
            os.write(tls.fileno(), encrypt_close_notify(tls))
            tls.settimeout(60)
            received = bytearray()
            with suppress(ssl.SSLZeroReturnError, ssl.SSLEOFError):
                while data := tls.recv(4096):
                    received += data
            return bytes(received)

    files = make_certificate(tmp_path)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.cert, files.key)
    app = web.Application()
    app.router.add_post("/", send_after_eof)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=server).start()
        assert len(await asyncio.to_thread(receive, runner.addresses[0][1])) == len(OUTPUT)
    finally:
        await runner.cleanup()
