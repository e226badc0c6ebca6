"""Tests which lines a log server receives again after it has closed the connection."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.harness.wait import eventually
from worker.engine.lifecycle import log_sender
from worker.engine.lifecycle.log_sender import LogCursor, LogSender
from worker.runtime.base import LogLine
from worker.runtime.logdrivers import connection
from worker.runtime.logdrivers.base import LogSourceContainer
from worker.runtime.logdrivers.syslog import SyslogDriver


class Server:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.received: list[int] = []
        self.connections: list[asyncio.StreamWriter] = []
        self.is_reading = asyncio.Event()
        self.is_reading.set()

    async def start(self) -> None:
        self.listener = await asyncio.start_unix_server(self._serve, self.path)

    def stop(self) -> None:
        self.listener.close()
        self.connections[-1].close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.append(writer)
        with closing(writer):
            await self.is_reading.wait()
            async for message in reader:
                self.received.append(int(message.split()[-1]))


@asynccontextmanager
async def forwarding(path: Path) -> AsyncIterator[tuple[Server, asyncio.Queue[int], Mock]]:
    """Yield a server that has received lines 1 and 2, a queue for further lines or 0 to end the run, and the source."""
    server = Server(path / "log")
    await server.start()
    numbers: asyncio.Queue[int] = asyncio.Queue()
    source = Mock(**{"is_running.return_value": True, "is_abandoned.return_value": False})
    driver = SyslogDriver(LogSourceContainer(id="", name=""), {"syslog-address": f"unix://{server.path}"})

    async def read() -> AsyncIterator[list[LogLine]]:
        while number := await numbers.get():
            yield [LogLine(number, 1, b"%d\n" % number)]

    async def forward() -> None:
        with closing(LogSender(driver, source)) as sender:
            await sender.send_all(read(), LogCursor())
            await sender.settle()

    async with asyncio.TaskGroup() as group:
        running = group.create_task(forward())
        for number in (1, 2):
            numbers.put_nowait(number)
        await eventually(lambda: server.received == [1, 2])
        yield server, numbers, source
        running.cancel()
    server.stop()


async def restart(server: Server, source: Mock) -> None:
    server.stop()
    await eventually(lambda: source.report_outage.call_args.args[0] is not None)
    await server.start()


@pytest.mark.parametrize("has_run_ended", [False, True])
async def test_recent_lines_are_sent_again_after_the_server_has_stopped(tmp_path: Path, has_run_ended: bool) -> None:
    async with forwarding(tmp_path) as (server, numbers, source):
        if has_run_ended:
            numbers.put_nowait(0)
        await restart(server, source)
        assert source.save_cursor.call_args.args == (LogCursor(),), "a restarted daemon would also resend them"
        await eventually(lambda: server.received == [1, 2, 1, 2])
        assert source.save_cursor.call_args.args == (LogCursor(2, 1),)


async def test_server_that_only_closes_the_connection_gets_no_duplicates(tmp_path: Path) -> None:
    async with forwarding(tmp_path) as (server, numbers, _):
        server.connections[0].close()
        await eventually(lambda: len(server.connections) == 2)
        numbers.put_nowait(3)
        await eventually(lambda: 3 in server.received)
        assert server.received == [1, 2, 3]


@pytest.mark.parametrize(("limit", "expected"), [("RESEND_WINDOW", [1, 2, 3]), ("MAX_RESEND_SIZE", [1, 2, 2, 3])])
async def test_resending_is_limited_by_age_and_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, expected: list[int]
) -> None:
    monkeypatch.setattr(log_sender, limit, 1e-9)
    async with forwarding(tmp_path) as (server, numbers, source):
        server.stop()
        await server.connections[0].wait_closed()
        numbers.put_nowait(3)
        await restart(server, source)
        await eventually(lambda: 3 in server.received)
        assert server.received == expected


@pytest.mark.parametrize("is_abandoned", [False, True])
async def test_local_server_that_pauses_reading_gets_no_further_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_abandoned: bool
) -> None:
    monkeypatch.setattr(connection, "_SEND_TIMEOUT", 0.01)
    monkeypatch.setattr(log_sender, "STALL_TIMEOUT", 0.02)
    server = Server(tmp_path / "log")
    server.is_reading.clear()
    await server.start()
    source = Mock(**{"is_running.return_value": True, "is_abandoned.return_value": False})
    driver = SyslogDriver(LogSourceContainer(id="", name=""), {"syslog-address": f"unix://{server.path}"})

    async def read() -> AsyncIterator[list[LogLine]]:
        yield [LogLine(number, 1, b"%s %d\n" % (b"x" * 1000, number)) for number in range(2000)]

    with closing(LogSender(driver, source)) as sender:
        sending = asyncio.create_task(sender.send_all(read(), LogCursor()))
        await eventually(lambda: source.report_outage.called and source.report_outage.call_args.args[0] is not None)
        assert len(server.connections) == 1

        if is_abandoned:
            source.is_abandoned.return_value = True
        else:
            server.is_reading.set()
            await eventually(lambda: server.received == [*range(2000)])
        await sending
    server.stop()


async def test_closing_a_connection_frees_the_data_that_the_server_has_not_read() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client = connection.LogServerConnection(connection.LogServerAddress("tcp", *server.getsockname()))
        await client.open()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.send(bytes(32 << 20)), 0.01)

        client.close()
        await eventually(client.disconnected.done)
