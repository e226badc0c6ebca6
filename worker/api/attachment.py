"""One client attached to one process: bytes both ways until either ends, or the client types the detach keys.

Serves attach and exec, over hijacked connections and web sockets. A client that does not fetch its output is spooled, then
dropped; the process never waits for it.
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
from worker.runtime.base import StdioStreams
from worker.runtime.spool import Spool, SpoolOverflow

DEFAULT_DETACH_KEYS = "ctrl-p,ctrl-q"  # the key strokes that end an attachment and leave the process running
_CONTROL_CODES = {chr(code + 96): code for code in range(1, 27)} | {
    "@": 0,
    "[": 27,
    "\\": 28,
    "]": 29,
    "^": 30,
    "_": 31,
}


class AttachClient(Protocol):
    """The other end: worker.api.http.Hijacked, or a web socket."""

    async def read(self) -> bytes:
        """b"" at the end of its input. Raises ConnectionError where it is gone."""

    async def send(self, data: bytes) -> None: ...

    async def send_frame(self, stream: int, data: bytes) -> None: ...


class AttachOutcome(Enum):
    """Why an attachment is over."""

    ENDED = auto()  # the process closed its output, all of it was sent
    DETACHED = auto()  # the client typed the detach keys
    GONE = auto()  # the client went away
    SLOW = auto()  # the client lagged behind too far


@dataclass(frozen=True)
class AttachOptions:
    """What the client asked for. `half_close`: the end of its input is the end of the process's stdin."""

    multiplexed: bool
    stdin: bool = False
    outputs: Collection[int] = (1, 2)
    half_close: bool = False
    keys: bytes = b""  # empty: none are looked for


class Attachment:
    """`run()` once; the streams are closed afterwards. `spool` is the folder for what slow clients have not fetched."""

    def __init__(self, client: AttachClient, streams: StdioStreams, wishes: AttachOptions, spool: Path) -> None:
        self._client = client
        self._streams = streams
        self._options = wishes
        self._spool = Spool(spool)
        self._outcome: asyncio.Future[AttachOutcome] = asyncio.get_running_loop().create_future()

    async def run(self, connection: int | None = None) -> AttachOutcome:
        """`connection` is the client's socket, where its going away can be seen there."""
        try:
            with watch_hangup(connection, lambda: self._finish(AttachOutcome.GONE)):
                async with asyncio.TaskGroup() as group:
                    tasks = [group.create_task(self._spool_output()), group.create_task(self._send_output())]
                    if self._options.stdin:
                        tasks.append(group.create_task(self._copy_input()))
                    ending = await self._outcome
                    for task in tasks:
                        task.cancel()
            return ending
        finally:
            self._spool.close()
            self._streams.close()

    def _finish(self, ending: AttachOutcome) -> None:
        if not self._outcome.done():
            self._outcome.set_result(ending)

    async def _spool_output(self) -> None:
        try:
            while (piece := await self._streams.read()) is not None:
                if piece[0] in self._options.outputs:
                    self._spool.put(*piece)
            self._spool.write_eof()
        except SpoolOverflow:
            self._finish(AttachOutcome.SLOW)

    async def _send_output(self) -> None:
        try:
            while (piece := await self._spool.get()) is not None:
                await (self._client.send_frame(*piece) if self._options.multiplexed else self._client.send(piece[1]))
            self._finish(AttachOutcome.ENDED)
        except ConnectionError:
            self._finish(AttachOutcome.GONE)

    async def _copy_input(self) -> None:
        """The client's input to the process. Its end is no end of the attachment: output goes on."""
        keys = DetachFilter(self._options.keys) if self._options.keys else None
        try:
            while data := await self._client.read():
                passed, detached = keys.feed(data) if keys else (data, False)
                await self._write_stdin(passed)
                if detached:
                    self._finish(AttachOutcome.DETACHED)
                    return
        except ConnectionError:
            self._finish(AttachOutcome.GONE)
            return
        if self._options.half_close:
            self._streams.close_stdin()

    async def _write_stdin(self, data: bytes) -> None:
        """Write to stdin. Where the process has ended, what is left of its output is still sent."""
        with contextlib.suppress(ConnectionError):
            await self._streams.write(data)


@contextmanager
def watch_hangup(connection: int | None, callback: Callable[[], None]) -> Iterator[None]:
    """Call `callback` when the socket's other end is closed for good (a half-closed one is not)."""
    if connection is None:
        yield
        return
    loop = asyncio.get_running_loop()
    with select.epoll() as poll:
        poll.register(connection, 0)  # a hang-up is always told

        def on_hangup() -> None:
            loop.remove_reader(poll.fileno())
            callback()

        loop.add_reader(poll.fileno(), on_hangup)
        try:
            yield
        finally:
            loop.remove_reader(poll.fileno())


def parse_detach_keys(text: str) -> bytes:
    """The bytes of "ctrl-p,ctrl-q" or "a,b". Raises InvalidArgument with Docker's words."""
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


class DetachFilter:
    """Passes a terminal's input on until the sequence comes. A beginning of it is held back until it is decided."""

    def __init__(self, keys: bytes) -> None:
        self._keys = keys
        self._matched = 0

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """(what goes to the process, whether the sequence is complete)."""
        passed = bytearray()
        for byte in data:
            if byte == self._keys[self._matched]:
                self._matched += 1
                if self._matched == len(self._keys):
                    return bytes(passed), True
                continue
            passed += self._keys[: self._matched]
            self._matched = 0
            if byte == self._keys[0]:
                self._matched = 1
            else:
                passed.append(byte)
        return bytes(passed), False
