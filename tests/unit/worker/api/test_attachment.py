"""Tests each way in which an attach session can end, with a fake client and a fake process."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from worker.api.transport.attachment import AttachOptions, AttachOutcome, StdioAttachment


class FakeProcess:
    """Emits `pieces` and then exits. With `stays`, it exits only once its stdin is closed."""

    def __init__(self, *pieces: tuple[int, bytes], stays: bool = False) -> None:
        self._chunks = list(pieces)
        self._stays = stays
        self.stdin = b""
        self.stdin_closed = asyncio.Event()
        self.closed = False

    async def read(self) -> tuple[int, bytes] | None:
        if self._chunks:
            return self._chunks.pop(0)
        if self._stays:
            await self.stdin_closed.wait()
        return None

    async def write(self, data: bytes) -> None:
        self.stdin += data

    def close_stdin(self) -> None:
        self.stdin_closed.set()

    def close(self) -> None:
        self.closed = True


class FakeClient:
    """Sends `keys` and half-closes. It accepts all output unless it is broken."""

    def __init__(self, *keys: bytes, broken: bool = False) -> None:
        self._keys = list(keys)
        self._broken = broken
        self.received: list[Any] = []

    async def read(self) -> bytes:
        return self._keys.pop(0) if self._keys else b""

    async def send(self, data: bytes) -> None:
        if self._broken:
            raise ConnectionResetError
        self.received.append(data)

    async def send_frame(self, stream: int, data: bytes) -> None:
        await self.send(bytes((stream,)) + data)


async def attach(client: FakeClient, process: FakeProcess, directory: Path, **overrides: Any) -> AttachOutcome:
    options = AttachOptions(**{"multiplexed": True, **overrides})
    async with asyncio.timeout(5):
        outcome = await StdioAttachment(client, process, options, directory).run()
    assert process.closed
    return outcome


async def test_all_output_is_sent_before_session_ends(tmp_path: Path) -> None:
    client = FakeClient()
    assert await attach(client, FakeProcess((1, b"out"), (2, b"err")), tmp_path) is AttachOutcome.ENDED
    assert client.received == [b"\x01out", b"\x02err"]


async def test_only_requested_streams_are_sent(tmp_path: Path) -> None:
    client = FakeClient()
    await attach(client, FakeProcess((1, b"out"), (2, b"err")), tmp_path, outputs={2}, multiplexed=False)
    assert client.received == [b"err"]


async def test_client_eof_closes_process_stdin(tmp_path: Path) -> None:
    process = FakeProcess(stays=True)
    outcome = await attach(FakeClient(b"a", b"b"), process, tmp_path, stdin=True, half_close=True)
    assert (outcome, process.stdin) == (AttachOutcome.ENDED, b"ab")


async def test_detach_keys_end_session_without_closing_stdin(tmp_path: Path) -> None:
    process = FakeProcess(stays=True)
    assert (
        await attach(FakeClient(b"ls\x10", b"\x11"), process, tmp_path, stdin=True, detach_keys=b"\x10\x11")
        is AttachOutcome.DETACHED
    )
    assert (process.stdin, process.stdin_closed.is_set()) == (b"ls", False)


async def test_client_disconnect_ends_session(tmp_path: Path) -> None:
    assert await attach(FakeClient(broken=True), FakeProcess((1, b"x"), stays=True), tmp_path) is AttachOutcome.GONE


@pytest.mark.parametrize(
    ("max_backlog", "directory", "reason"),
    [(100, ".", b"the client fell too far behind"), (1000, "missing", b"it could not be buffered")],
)
async def test_lost_output_is_reported_to_the_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, max_backlog: int, directory: str, reason: bytes
) -> None:
    monkeypatch.setattr(
        "worker.runtime.spool.OutputSpool.__init__.__kwdefaults__", {"max_memory": 10, "max_backlog": max_backlog}
    )
    client = FakeClient()
    process = FakeProcess(*[(1, b"x" * 10)] * 20, stays=True)  # all of it is ready before the client reads
    assert await attach(client, process, tmp_path / directory) is AttachOutcome.FAILED
    [error] = client.received
    assert error.startswith(b"\x03the output is incomplete, because " + reason)
