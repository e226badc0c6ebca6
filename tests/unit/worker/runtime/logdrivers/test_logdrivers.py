"""Tests the output of the log drivers, using small servers on loopback and on temporary Unix sockets."""

import asyncio
import fcntl
import gzip
import json
import os
import re
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest

from common.errors import InvalidArgument
from tests.harness.certificates import self_signed_with_openssl
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import MAX_DATAGRAM_LINE, LogSourceContainer
from worker.runtime.logdrivers.connection import LogServerAddress, LogServerConnection
from worker.runtime.logdrivers.fluentd import FluentdDriver
from worker.runtime.logdrivers.gelf import GelfDriver, split_into_gelf_chunks
from worker.runtime.logdrivers.journald import JournaldDriver
from worker.runtime.logdrivers.syslog import SyslogDriver

SECOND = 1_700_000_000
ORIGIN = LogSourceContainer(
    id="a" * 64, name="web", image_name="busybox", hostname="here", tag="web/1", details={"tier.x": "front"}
)
LINES = [LogLine(SECOND * 10**9 + 5, 1, b"hello\n"), LogLine(SECOND * 10**9 + 6, 2, "größer\n".encode())]


@pytest.fixture
def datagrams(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
        server.bind(str(tmp_path / "log"))
        server.settimeout(10)
        yield server


async def send_lines(driver: Any, lines: list[LogLine]) -> None:
    await driver.open()
    try:
        await driver.send(lines)
    finally:
        driver.close()


@pytest.mark.parametrize(
    ("options", "first"),
    [
        ({}, r"<30>\w+ +\d+ [\d:]+ web/1\[PID\]: hello\n"),
        (
            {"syslog-facility": "local7", "syslog-format": "rfc3164"},
            r"<190>\w+ +\d+ [\d:]+ here web/1\[PID\]: hello\n",
        ),
        (
            {"syslog-format": "rfc5424"},
            r'<30>1 2023-11-14T22:13:20\+00:00 here web/1 PID web/1 \[attrs@32473 tier.x="front"\] hello\n',
        ),
    ],
)
async def test_syslog(datagrams: socket.socket, options: dict[str, str], first: str) -> None:
    address = f"unixgram://{datagrams.getsockname()}"
    await send_lines(SyslogDriver(ORIGIN, {"syslog-address": address, **options}), LINES)
    assert re.fullmatch(first.replace("PID", str(os.getpid())), datagrams.recv(9999).decode())
    assert datagrams.recv(9999).decode().endswith(" größer\n")


@pytest.mark.parametrize(
    ("details", "expected"),
    [({}, "-"), ({"a b=]" + "x" * 40: 'say "]\\\n'}, f'[attrs@32473 a_b__{"x" * 27}="say \\"\\]\\\\ "]')],
)
async def test_syslog_keeps_user_text_in_its_field(datagrams: socket.socket, details: dict, expected: str) -> None:
    options = {"syslog-address": f"unixgram://{datagrams.getsockname()}", "syslog-format": "rfc5424"}
    source = msgspec.structs.replace(ORIGIN, details=details)
    await send_lines(SyslogDriver(source, options), [LogLine(0, 1, b"a\0b\n")])
    assert datagrams.recv(9999).decode().endswith(f" web/1 {expected} a\ufffdb\n")


async def test_journald(datagrams: socket.socket) -> None:
    lines = [*LINES, LogLine(SECOND * 10**9, 1, b"x" * 500_000 + b"\n")]
    await send_lines(JournaldDriver(ORIGIN, {}, datagrams.getsockname()), lines)
    fields = datagrams.recv(9999).decode().splitlines()
    assert {"MESSAGE=hello", "PRIORITY=6", "CONTAINER_NAME=web", "CONTAINER_TAG=web/1", "TIER_X=front"} <= set(fields)
    assert "PRIORITY=3" in datagrams.recv(9999).decode()
    data, files, _, _ = socket.recv_fds(datagrams, 9999, 1)  # too long for a datagram
    with os.fdopen(files[0], "rb") as file:
        assert fcntl.fcntl(file, fcntl.F_GET_SEALS) & fcntl.F_SEAL_WRITE  # sealed, because journald maps it
        file.seek(0)
        assert (data, len(file.read()) > 500_000) == (b"", True)


async def test_user_labels_cannot_override_reserved_fields(datagrams: socket.socket) -> None:
    details = {
        "message": "x",
        "__object.systemd_unit": "ssh.service",
        "container_id": "x",
        "syslog_pid": "1",
        "unit": "x",
    }
    source = msgspec.structs.replace(ORIGIN, details=details)
    await send_lines(JournaldDriver(source, {}, datagrams.getsockname()), LINES[:1])
    names = [field.partition("=")[0] for field in datagrams.recv(9999).decode().splitlines()]
    assert {name for name in names if name.startswith("LABEL_")} == {
        "LABEL_MESSAGE", "LABEL_OBJECT_SYSTEMD_UNIT", "LABEL_CONTAINER_ID", "LABEL_SYSLOG_PID", "LABEL_UNIT",
    }  # fmt: skip
    assert not {"UNIT", "OBJECT_SYSTEMD_UNIT", "SYSLOG_PID"} & {*names}
    assert len(names) == len({*names})
    assert GelfDriver(source, {"gelf-address": "udp://127.0.0.1"})._fields["_container_id"] == ORIGIN.id
    assert FluentdDriver(source, {})._common_fields["container_id"] == ORIGIN.id


async def test_spaces_in_syslog_tag_are_replaced(datagrams: socket.socket) -> None:
    source = msgspec.structs.replace(ORIGIN, tag="a 1 - b")
    options = {"syslog-address": f"unixgram://{datagrams.getsockname()}", "syslog-format": "rfc5424"}
    await send_lines(SyslogDriver(source, options), LINES[:1])
    assert " here a_1_-_b " in datagrams.recv(9999).decode()


async def test_long_lines_become_several_datagrams(datagrams: socket.socket) -> None:
    long = "ö" + "x" * 20_000 + "ö" * 200_000
    lines = [LogLine(SECOND * 10**9, 1, f"{text}\n".encode()) for text in (long, "y" * MAX_DATAGRAM_LINE, "next")]
    syslog = SyslogDriver(ORIGIN, {"syslog-address": f"unixgram://{datagrams.getsockname()}"})
    sender = asyncio.create_task(send_lines(syslog, lines))
    received = [""]
    while received[-1] != "next":
        data = await asyncio.to_thread(datagrams.recv, 1 << 20)
        received.append(data.decode().partition("]: ")[2].removesuffix("\n"))
    await sender
    assert "".join(received[1:-2]) == long
    assert received[-2] == "y" * MAX_DATAGRAM_LINE


async def test_oversized_datagram_is_truncated(datagrams: socket.socket) -> None:
    source = msgspec.structs.replace(ORIGIN, tag="t" * 1_000_000)
    sender = asyncio.create_task(
        send_lines(SyslogDriver(source, {"syslog-address": f"unixgram://{datagrams.getsockname()}"}), LINES)
    )
    assert (await asyncio.to_thread(datagrams.recv, 1 << 20)).startswith(b"<30>")
    assert (await asyncio.to_thread(datagrams.recv, 1 << 20)).startswith(b"<27>")
    await sender


async def test_gelf_splits_line_that_exceeds_the_message_limit() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(10)
        options = {"gelf-address": f"udp://127.0.0.1:{server.getsockname()[1]}"}
        await send_lines(
            GelfDriver(ORIGIN, options), [LogLine(SECOND * 10**9, 1, b"x" * (MAX_DATAGRAM_LINE + 100) + b"\n")]
        )
        texts = [json.loads(gzip.decompress(server.recv(9999)))["short_message"] for _ in range(2)]
    assert texts == ["x" * MAX_DATAGRAM_LINE, "x" * 100]


async def test_fluentd_waits_for_ack() -> None:
    received: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append(msgspec.msgpack.decode(await reader.read(1 << 16)))
        writer.write(msgspec.msgpack.encode({"ack": received[0][2]["chunk"]}))
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        options = {"fluentd-address": address, "fluentd-request-ack": "true", "fluentd-sub-second-precision": "true"}
        await send_lines(FluentdDriver(ORIGIN, options), LINES)
    tag, entries, _ = received[0]
    assert tag == "web/1"
    assert entries[0][1] == {
        "container_id": "a" * 64,
        "container_name": "/web",
        "tier.x": "front",
        "source": "stdout",
        "log": "hello",
    }
    assert entries[1][0].data == SECOND.to_bytes(4, "big") + (6).to_bytes(4, "big")


async def test_fluentd_handles_late_and_missing_acks(monkeypatch: pytest.MonkeyPatch) -> None:
    """A retried chunk keeps its ID. The test advances the event loop's clock instead of waiting."""
    loop, chunks, clock_offset = asyncio.get_running_loop(), list[str](), [0.0]
    clock = loop.time
    monkeypatch.setattr(loop, "time", lambda: clock() + clock_offset[0])

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunks.append(msgspec.msgpack.decode(await reader.read(1 << 16))[2]["chunk"])
        if len(chunks) > 1:
            clock_offset[0] += 100
            for _ in range(10):  # lets any expired timeout fire
                await asyncio.sleep(0)
            writer.write(msgspec.msgpack.encode({"ack": chunks[-1]}))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        options = {"fluentd-address": f"127.0.0.1:{server.sockets[0].getsockname()[1]}", "fluentd-request-ack": "true"}
        driver = FluentdDriver(ORIGIN, options)
        with pytest.raises(ConnectionError):
            await send_lines(driver, LINES)
        await send_lines(driver, LINES)
        await send_lines(driver, LINES[:1])
    assert chunks[0] == chunks[1] != chunks[2]


async def test_fluentd_read_timeout_is_configurable() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        options = {"fluentd-address": address, "fluentd-request-ack": "true", "fluentd-read-timeout": "1ms"}
        with pytest.raises(TimeoutError):
            await send_lines(FluentdDriver(ORIGIN, options), LINES)


async def test_gelf_over_udp() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(10)
        await send_lines(GelfDriver(ORIGIN, {"gelf-address": f"udp://127.0.0.1:{server.getsockname()[1]}"}), LINES)
        message = json.loads(gzip.decompress(server.recv(9999)))
    assert (message["short_message"], message["level"], message["_tier.x"]) == ("hello", 6, "front")


async def test_reconnect_tries_next_address_after_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    """For example, `localhost` resolves to ::1 first, but the server listens only on 127.0.0.1."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(20)
        port = server.getsockname()[1]
        addresses = [(socket.AF_INET, socket.SOCK_DGRAM, 17, "", (host, port)) for host in ("127.0.0.2", "127.0.0.1")]
        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", AsyncMock(return_value=addresses))
        connection = LogServerConnection(LogServerAddress("udp", "localhost", port))
        await connection.open()
        with pytest.raises(ConnectionRefusedError):
            await connection.send(b"lost")
        await connection.open()
        await connection.send(b"heard")
        assert server.recv(100) == b"heard"
        connection.close()


def test_long_gelf_message_is_chunked() -> None:
    data = os.urandom(5000)
    chunks = list(split_into_gelf_chunks(data))
    assert all(len(chunk) <= 1420 and chunk[:2] == b"\x1e\x0f" for chunk in chunks)
    assert [tuple(chunk[10:12]) for chunk in chunks] == [(0, 4), (1, 4), (2, 4), (3, 4)]
    assert b"".join(chunk[12:] for chunk in chunks) == data


@pytest.mark.parametrize(
    ("driver", "options", "message"),
    [
        (SyslogDriver, {"syslog-address": "http://x"}, "invalid log address"),
        (SyslogDriver, {"syslog-facility": "kitchen"}, "facility"),
        (FluentdDriver, {"fluentd-address": "tcp://me:hush@x"}, "'tcp://\\*\\*\\*@x': must not contain credentials"),
        (FluentdDriver, {"fluentd-address": "me:hush@x"}, r"address '\*\*\*@x': must not contain credentials"),
        (FluentdDriver, {"fluentd-address": "me:hush@x:port"}, r"address '\*\*\*@x:port': expected"),
        (SyslogDriver, {"syslog-address": "tcp+tls://x", "syslog-tls-ca-cert": "/none"}, "/none"),
        (GelfDriver, {}, "gelf-address is a required parameter"),
        (GelfDriver, {"gelf-address": "udp://x", "gelf-compression-type": "rar"}, "compression type"),
        (FluentdDriver, {"fluentd-async": "perhaps"}, "use true or false"),
        (
            FluentdDriver,
            {"fluentd-read-timeout": "9"},
            "invalid log opt fluentd-read-timeout: .*expected a number and a unit",
        ),
    ],
)
def test_invalid_options_are_rejected(driver: Any, options: dict[str, str], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        driver(ORIGIN, options)


async def test_syslog_over_tls_with_a_private_ca(tmp_path: Path) -> None:
    certificate, key = self_signed_with_openssl(tmp_path, "logs.test", "IP:127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    received: asyncio.Queue[bytes] = asyncio.Queue()

    async def receive_line(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.put_nowait(await reader.readline())
        writer.close()

    async with await asyncio.start_server(receive_line, "127.0.0.1", 0, ssl=context) as server:
        address = f"tcp+tls://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await send_lines(
            SyslogDriver(ORIGIN, {"syslog-address": address, "syslog-tls-ca-cert": str(certificate)}), LINES
        )
        assert b"hello" in await received.get()
