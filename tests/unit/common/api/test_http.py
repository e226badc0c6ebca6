"""Tests mapping handler errors to responses, and streams whose client disconnects or whose server shuts down."""

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from structlog.testing import capture_logs

from common.api import http
from common.api.http_connection import MAX_PATH_LENGTH
from common.errors import Conflict
from tests.harness.wait import eventually


@asynccontextmanager
async def serve_handler(
    directory: Path, handler: http.Handler
) -> AsyncIterator[tuple[aiohttp.ClientSession, web.AppRunner]]:
    app = http.create_http_application()
    app.router.add_get("/", handler)
    runner = http.create_http_runner(app)
    await runner.setup()
    await http.listen_unix(runner, directory / "s")
    try:
        async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(directory / "s"))) as session:
            yield session, runner
    finally:
        await http.shutdown_server(runner)


@pytest.mark.parametrize(
    ("error", "status", "message"),
    [
        (Conflict("it is taken"), 409, "it is taken"),
        (OSError(28, "No space left on device", "/x"), 507, "no space left on device: /x"),
        (ValueError("odd"), 500, "internal error: ValueError: odd"),
        (ValueError("http://me:pass@x.example"), 500, "internal error: ValueError: http://***@x.example"),
        (ConnectionResetError("upstream reset"), 500, "internal error: ConnectionResetError: upstream reset"),
    ],
)
async def test_handler_errors_become_json_responses(
    tmp_path: Path, error: Exception, status: int, message: str
) -> None:
    async def handler(_: web.Request) -> web.StreamResponse:
        raise error

    async with serve_handler(tmp_path, handler) as (session, _), session.get("http://s/") as response:
        assert (response.status, await response.json()) == (status, {"message": message})


async def test_undecodable_request_body_returns_400(tmp_path: Path) -> None:
    async def read(request: web.Request) -> web.Response:
        return web.Response(body=await request.read())

    async with serve_handler(tmp_path, read) as (session, _):
        gzip_headers = {"Content-Encoding": "gzip"}
        async with session.get("http://x/", data=b"no gzip", headers=gzip_headers) as response:
            assert response.status == 400
            assert "does not match its headers" in (await response.json())["message"]


async def test_rejected_request_is_logged_without_query_and_truncated(tmp_path: Path) -> None:
    async def handler(_: web.Request) -> web.StreamResponse:
        raise Conflict("x" * 5000)

    with capture_logs() as lines:
        async with serve_handler(tmp_path, handler) as (session, _), session.get("http://s/?password=1") as response:
            assert response.status == 409
    [line] = lines
    assert (line["event"], line["method"], line["path"], line["status"]) == ("request rejected", "GET", "/", 409)
    assert line["error"] == "x" * 1000


async def test_long_path_is_refused_but_a_long_query_is_not(tmp_path: Path) -> None:
    async def handler(_: web.Request) -> web.StreamResponse:
        return http.empty_response()

    async with serve_handler(tmp_path, handler) as (session, _):
        for url, status in (
            ("a" * (MAX_PATH_LENGTH - 1), 404),
            ("a" * MAX_PATH_LENGTH, 414),
            ("?" + "a" * 100_000, 204),
        ):
            async with session.get(f"http://s/{url}") as response:
                assert response.status == status


async def test_idle_stream_ends_when_client_disconnects(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "_DISCONNECT_POLL_INTERVAL", 0.005)
    closed = asyncio.Event()

    async def silent() -> AsyncGenerator[bytes, None]:
        try:
            yield b"first"
            await asyncio.Event().wait()
        finally:
            closed.set()

    async def handler(request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, silent())

    async with serve_handler(tmp_path, handler) as (session, _):
        async with session.get("http://s/") as response:
            assert await response.content.readany() == b"first"
            response.close()
        await eventually(closed.is_set)
    assert caplog.records == []


@pytest.mark.parametrize("must_complete", [True, False])
async def test_shutdown_ends_streams_cleanly_but_aborts_incomplete_downloads(
    tmp_path: Path, must_complete: bool
) -> None:
    async def endless() -> AsyncGenerator[bytes, None]:
        yield b"first"
        await asyncio.Event().wait()

    async def handler(request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, endless(), must_complete=must_complete)

    async with serve_handler(tmp_path, handler) as (session, runner), session.get("http://s/") as response:
        assert await response.content.readany() == b"first"
        await http.shutdown_server(runner)
        if must_complete:
            with pytest.raises(aiohttp.ClientError):
                await response.read()
        else:
            assert await response.content.read() == b""


async def test_shutdown_completes_while_handler_cleans_up_after_disconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "_DISCONNECT_POLL_INTERVAL", 0.005)
    started, cleanup_started, may_finish = (asyncio.Event() for _ in range(3))

    async def handler(request: web.Request) -> web.StreamResponse:
        async with http.interrupt_on_disconnect(request):
            started.set()
            try:
                await asyncio.Event().wait()
            finally:
                cleanup_started.set()
                await may_finish.wait()
        raise AssertionError("the handler must never return")

    async with serve_handler(tmp_path, handler) as (session, runner):
        pending = asyncio.create_task(session.get("http://s/").__aenter__())
        await started.wait()
        pending.cancel()
        await cleanup_started.wait()
        stopping = asyncio.create_task(http.shutdown_server(runner))
        await eventually(lambda: not runner.app[http._STREAMS])
        may_finish.set()
        await stopping


async def test_pending_request_gets_503_on_shutdown(tmp_path: Path) -> None:
    waiting = asyncio.Event()

    async def handler(request: web.Request) -> web.StreamResponse:
        async with http.interrupt_on_disconnect(request):
            waiting.set()
            await asyncio.Event().wait()
        raise AssertionError("the handler must never return")

    async with serve_handler(tmp_path, handler) as (session, runner):
        response = asyncio.create_task(session.get("http://s/").__aenter__())
        await waiting.wait()
        await http.shutdown_server(runner)
        assert (await response).status == 503
        assert (await (await response).json())["message"] == "the daemon is shutting down: try again after it restarts"


async def test_disconnect_before_websocket_handshake_is_not_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    attempted = asyncio.Event()

    async def greet(request: web.Request) -> web.StreamResponse:
        assert request.transport is not None
        request.transport.abort()
        socket = web.WebSocketResponse()
        try:
            await socket.prepare(request)
        finally:
            attempted.set()
        return socket

    async with serve_handler(tmp_path, greet) as (session, _):
        with pytest.raises(aiohttp.ClientError):
            await session.ws_connect("http://s/")
        await attempted.wait()
    assert not caplog.records


@pytest.mark.parametrize("turns", range(6))
async def test_client_that_connects_during_shutdown_does_not_hang(tmp_path: Path, turns: int) -> None:
    runner = web.AppRunner(http.create_http_application())
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "s")).start()
    with socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)
        client.connect(str(tmp_path / "s"))
        client.send(b"GET / HTTP/1.0\r\n\r\n")
        for _ in range(turns):  # reaching the handler takes several loop iterations
            await asyncio.sleep(0)
        await http.shutdown_server(runner)
        async with asyncio.timeout(60):
            with suppress(ConnectionResetError):
                await asyncio.get_running_loop().sock_recv(client, 100)


async def test_long_url_is_accepted(tmp_path: Path) -> None:
    async def handler(request: web.Request) -> web.Response:
        return http.json_response(len(request.query["filters"]))

    async with (
        serve_handler(tmp_path, handler) as (session, _),
        session.get(f"http://d/?filters={'x' * 100_000}") as response,
    ):
        assert await response.json() == 100_000


async def test_listen_backlog_holds_a_burst_of_connections(tmp_path: Path) -> None:
    async def handler(_: web.Request) -> web.Response:
        return http.empty_response()

    async with serve_handler(tmp_path, handler):
        clients = [socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) for _ in range(300)]
        try:
            assert {client.connect_ex(str(tmp_path / "s")) for client in clients} == {0}
        finally:
            for client in clients:
                client.close()
