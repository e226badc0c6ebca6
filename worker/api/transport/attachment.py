"""Relays bytes between one client and one process until either closes or the client types the detach keys.

Used for attach and exec, over hijacked connections and WebSockets. Output that passes through conmon is spooled to disk for a
slow client, which gets an error if the spool overflows, because a blocked conmon would keep its container from stopping. Pipes that
bypass conmon are spliced, and there a slow client blocks only its own process.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Protocol

from common.errors import InvalidArgument
from worker.api.http import HijackedConnection
from worker.api.transport.splice import splice_input, splice_output
from worker.runtime.base import StdioStreams
from worker.runtime.pipes import OutputPipes
from worker.runtime.spool import OutputSpool, OutputSpoolOverflow

DEFAULT_DETACH_KEYS = "ctrl-p,ctrl-q"  # detaches and leaves the process running
_ERROR_STREAM = 3  # clients print such a frame and fail
_CONTROL_CODES = {chr(code + 96): code for code in range(1, 27)} | {
    "@": 0,
    "[": 27,
    "\\": 28,
    "]": 29,
    "^": 30,
    "_": 31,
}


class AttachClientConnection(Protocol):
    """Represents the client's connection: a `HijackedConnection` or a WebSocket."""

    async def read(self) -> bytes:
        """Return the next input, or b"" at EOF. Raises ConnectionError if the client has disconnected."""

    async def send(self, data: bytes) -> None: ...

    async def send_frame(self, stream: int, data: bytes) -> None: ...


class AttachOutcome(Enum):
    """Indicates why an attachment finished."""

    ENDED = auto()  # the process closed its output and all of it was sent
    DETACHED = auto()  # the client typed the detach keys
    GONE = auto()  # the client disconnected
    FAILED = auto()  # output was lost, for example because the client fell too far behind


@dataclass(frozen=True)
class AttachOptions:
    """Holds the client's attach options. With `half_close`, EOF from the client closes the process's stdin."""

    multiplexed: bool
    stdin: bool = False
    outputs: Collection[int] = (1, 2)
    half_close: bool = False
    detach_keys: bytes = b""  # empty disables detaching


class StdioAttachment:
    """Runs one attachment. Call `run()` once; it closes the streams and pipes. `spool_dir` holds a slow client's backlog."""

    def __init__(
        self,
        client: AttachClientConnection,
        streams: StdioStreams,
        options: AttachOptions,
        spool_dir: Path,
        output_pipes: OutputPipes | None = None,
    ) -> None:
        self._client = client
        self._streams = streams
        self._options = options
        self._output_pipes = output_pipes  # None once a thread owns them
        self._error = ""
        self._spool = OutputSpool(spool_dir)
        self._outcome: asyncio.Future[AttachOutcome] = asyncio.get_running_loop().create_future()

    async def run(self, connection: int | None = None) -> AttachOutcome:
        """Relay until finished and return the reason. `connection` is the client's socket, if it can be watched for hangups."""
        try:
            with watch_socket_hangup(connection, lambda: self._finish(AttachOutcome.GONE)):
                async with asyncio.TaskGroup() as group:
                    reading = group.create_task(self._spool_output())
                    tasks = [reading, group.create_task(self._send_output(reading))]
                    if self._options.stdin:
                        tasks.append(group.create_task(self._copy_input()))
                    outcome = await self._outcome
                    for task in tasks:
                        task.cancel()
            return outcome
        finally:
            if self._output_pipes is not None:
                self._output_pipes.close()
            self._spool.close()
            self._streams.close()

    def _finish(self, outcome: AttachOutcome) -> None:
        if not self._outcome.done():
            self._outcome.set_result(outcome)

    async def _spool_output(self) -> None:
        while (chunk := await self._streams.read()) is not None:
            if chunk[0] in self._options.outputs and not self._error:
                self._spool_chunk(*chunk)
        self._spool.write_eof()

    def _spool_chunk(self, stream: int, data: bytes) -> None:
        try:
            self._spool.put(stream, data)
        except OutputSpoolOverflow:
            self._abandon_output("the client fell too far behind: read it faster, or write it to a file first")
        except OSError as error:
            self._abandon_output(f"it could not be buffered for a slow client ({error.strerror or error})")

    def _abandon_output(self, reason: str) -> None:
        """Discard the backlog and all later output, and have `_send_output` report the loss."""
        self._error = f"the output is incomplete, because {reason}"
        self._spool.close()
        self._spool.write_eof()

    async def _send_output(self, reading: asyncio.Task[None]) -> None:
        try:
            await self._splice_output(reading)
            while (chunk := await self._spool.get()) is not None:
                await self._send(*chunk)
            if self._error:
                await self._send(_ERROR_STREAM, f"{self._error}\r\n".encode())
            self._finish(AttachOutcome.FAILED if self._error else AttachOutcome.ENDED)
        except ConnectionError:
            self._finish(AttachOutcome.GONE)

    async def _send(self, stream: int, data: bytes) -> None:
        await (self._client.send_frame(stream, data) if self._options.multiplexed else self._client.send(data))

    async def _splice_output(self, reading: asyncio.Task[None]) -> None:
        """Send the content of the output pipes, if there are any. `reading` ends when the monitor exits."""
        pipes = self._output_pipes
        if pipes is None:
            return
        assert isinstance(self._client, HijackedConnection)
        self._output_pipes = None
        options = self._options
        await splice_output(self._client, pipes, reading, outputs=options.outputs, multiplexed=options.multiplexed)

    async def _copy_input(self) -> None:
        """Copy the client's input to the process. Output continues after EOF."""
        keys = DetachKeyFilter(self._options.detach_keys) if self._options.detach_keys else None
        try:
            if isinstance(self._client, HijackedConnection) and (pipe := self._streams.find_stdin_pipe()) is not None:
                await splice_input(self._client, pipe)  # the loop below gets the rest if the process stops reading
            while data := await self._client.read():
                forwarded, detached = keys.feed(data) if keys else (data, False)
                await self._write_stdin(forwarded)
                if detached:
                    self._finish(AttachOutcome.DETACHED)
                    return
        except ConnectionError:
            self._finish(AttachOutcome.GONE)
            return
        if self._options.half_close:
            self._streams.close_stdin()

    async def _write_stdin(self, data: bytes) -> None:
        """Write to stdin, ignoring errors so that the remaining output of an exited process is still sent."""
        with contextlib.suppress(ConnectionError):
            await self._streams.write(data)


@contextmanager
def watch_socket_hangup(connection: int | None, callback: Callable[[], None]) -> Iterator[None]:
    """Call `callback` when the peer closes the socket completely. A half-close does not count."""
    if connection is None:
        yield
        return
    loop = asyncio.get_running_loop()
    with select.epoll() as poll:
        poll.register(connection, 0)  # EPOLLHUP is always reported

        def on_hangup() -> None:
            loop.remove_reader(poll.fileno())
            callback()

        loop.add_reader(poll.fileno(), on_hangup)
        try:
            yield
        finally:
            loop.remove_reader(poll.fileno())


def parse_detach_keys(text: str) -> bytes:
    """Convert a key sequence such as "ctrl-p,ctrl-q" or "a,b" to bytes. Raises InvalidArgument with Docker's message."""
    keys = bytearray()
    for key in text.split(","):
        control = (
            127 if key == "DEL" else _CONTROL_CODES.get(key.removeprefix("ctrl-")) if key.startswith("ctrl-") else None
        )
        if control is not None:
            keys.append(control)
        elif len(key) == 1 and key.isascii():
            keys += key.encode()
        else:
            raise InvalidArgument(f"Invalid detach keys ({text}) provided")
    return bytes(keys)


class DetachKeyFilter:
    """Scans terminal input for the detach sequence. A partial match is withheld until it completes or fails."""

    def __init__(self, keys: bytes) -> None:
        self._keys = keys
        self._matched = 0

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """Return the bytes to forward to the process, and whether the sequence is complete."""
        forwarded = bytearray()
        for byte in data:
            if byte == self._keys[self._matched]:
                self._matched += 1
                if self._matched == len(self._keys):
                    return bytes(forwarded), True
                continue
            forwarded += self._keys[: self._matched]
            self._matched = 0
            if byte == self._keys[0]:
                self._matched = 1
            else:
                forwarded.append(byte)
        return bytes(forwarded), False
