"""HTTP/2 over a connection that was taken over, as its server or as its client; h2 knows the frames, this module the bytes.

`Link.run()` reads until the peer is gone; requests that arrive are handed to `serve`, each as a task of the link. A stream's
reader is told of the peer's going, and of a stream that the peer gave up, by StreamLost.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from functools import cached_property
from typing import Protocol

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RequestReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
)
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings

from worker.buildkit.frames import Frames

Headers = list[tuple[str, str]]


class StreamLost(Exception):
    """The stream ended before its time: the peer gave it up, or is gone."""


class Stream:
    """One request with its answer. `headers` are the request's at the server, the answer's at the client (once they are there)."""

    def __init__(self, link: Link, number: int, headers: Headers) -> None:
        self._link = link
        self.number = number
        self.headers: dict[str, str] = {}
        self._add(headers)
        self.answered = False  # whether we have sent headers
        self._data = bytearray()
        self._news = asyncio.Event()
        self._ended = False
        self._lost = ""

    async def some(self) -> bytes:
        """Whatever has arrived; b"" at the end. Raises StreamLost."""
        while not self._data:
            if self._lost:
                raise StreamLost(self._lost)
            if self._ended:
                return b""
            self._news.clear()
            await self._news.wait()
        data, self._data = bytes(self._data), bytearray()
        await self._link.consumed(self.number, len(data))
        return data

    async def send(self, data: bytes) -> None:
        """Waits while the peer takes no more. Raises StreamLost."""
        await self._link.send_data(self, data)

    async def send_headers(self, headers: Iterable[tuple[str, str]], *, end: bool = False) -> None:
        await self._link.send_headers(self, list(headers), end=end)

    async def end(self) -> None:
        """Nothing more will be sent."""
        await self._link.end(self)

    async def give_up(self) -> None:
        """Tell the peer that nobody reads or writes any more, unless both have ended."""
        await self._link.give_up(self)

    def leave(self) -> None:
        """Let the peer end it in its own time: what it still sends is dropped."""
        self._link.forget(self)

    @property
    def ended(self) -> bool:
        """Whether the peer will send nothing more."""
        return self._ended

    @property
    def lost(self) -> str:
        """Why it is lost; empty while it is not."""
        return self._lost

    def _add(self, headers: Iterable[tuple[str, str]]) -> None:
        """Values of one name come together as HTTP has it, with commas."""
        for name, value in headers:
            self.headers[name] = f"{self.headers[name]},{value}" if name in self.headers else value

    def feed(
        self, data: bytes = b"", headers: Iterable[tuple[str, str]] = (), *, ended: bool = False, lost: str = ""
    ) -> None:
        """What the link heard."""
        self._data += data
        self._add(headers)
        self._ended |= ended
        self._lost = self._lost or lost
        self._news.set()


_WINDOW = 1 << 20  # bytes that a stream's peer may send ahead
_MAX_STREAMS = 256  # of one peer at once
# A client that walks a folder writes each file's description by itself. To take each as it comes would keep a processor busy, so after
# so many reads without an answer, one of fewer bytes than this is followed by a pause of so many seconds.
_TRICKLE, _LITTLE, _GATHER = 30, 16 << 10, 0.002


class Wire(Protocol):
    """The connection's bytes: worker.api.http.Hijacked."""

    async def read(self) -> bytes:
        """b"" at its end."""

    async def send(self, data: bytes) -> None:
        """Takes the bytes in at once, in the order of the calls, and waits while the peer is slow."""


Serve = Callable[[Stream], Awaitable[None]]


class Link:
    """`serve` answers the peer's requests; None makes us the client."""

    def __init__(self, wire: Wire, serve: Serve | None = None) -> None:
        self._wire = wire
        self._serve = serve
        self._frames = Frames(at_server=serve is not None)
        self._streams: dict[int, Stream] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._room = asyncio.Event()
        self._over = ""
        self._unanswered = 0  # reads since anything was sent
        self._unsent = bytearray()
        self._due = asyncio.Event()  # there is something in it

    @cached_property
    def _h2(self) -> H2Connection:
        """Not before it is needed: buildx connects twice only to see whether it can."""
        return _connection(client=self._serve is None)

    async def run(self) -> None:
        """Until the peer is gone; then every stream is lost and every task of `serve` ended."""
        async with asyncio.TaskGroup() as group:
            writing = group.create_task(self._write())
            try:
                if self._serve is None:  # a server waits for its client's first word
                    await self._flush()
                await self._read(group)
            except (ConnectionError, ProtocolError):
                pass  # no more to be had from this peer
            finally:
                self._lose_all()
                for task in (writing, *self._tasks.values()):
                    task.cancel()

    async def _read(self, group: asyncio.TaskGroup) -> None:
        while data := await self._wire.read():
            for event in self._h2.receive_data(self._frames.joined(data)):
                self._take(event, group)
                if isinstance(event, ConnectionTerminated):
                    return
            await self._flush()
            self._unanswered += 1
            if self._unanswered > _TRICKLE and len(data) < _LITTLE:
                await asyncio.sleep(_GATHER)

    def _take(self, event: Event, group: asyncio.TaskGroup) -> None:
        if isinstance(event, RequestReceived) and self._serve and event.stream_id and event.headers:
            self._begin(Stream(self, event.stream_id, list(event.headers)), self._serve, group)  # type: ignore[arg-type]
            return
        self._room.set()  # a window may have grown, or who waits for one is lost
        stream = self._streams.get(getattr(event, "stream_id", None) or 0)
        if stream is None:
            self._refund(event)
        elif isinstance(event, DataReceived):
            stream.feed(event.data or b"")
            self._acknowledge(stream.number, (event.flow_controlled_length or 0) - len(event.data or b""))  # padding
        elif isinstance(event, (ResponseReceived, TrailersReceived)):
            stream.feed(headers=list(event.headers or []))  # type: ignore[arg-type]
        elif isinstance(event, StreamEnded):
            stream.feed(ended=True)
        elif isinstance(event, StreamReset):
            self._lose(stream)

    def _begin(self, stream: Stream, serve: Serve, group: asyncio.TaskGroup) -> None:
        self._streams[stream.number] = stream
        self._tasks[stream.number] = group.create_task(self._handle(stream, serve), name=stream.headers[":path"])

    async def _handle(self, stream: Stream, serve: Serve) -> None:
        try:
            await serve(stream)
        except* (StreamLost, ConnectionError, ProtocolError):
            pass  # nobody is there to be answered
        finally:
            self._tasks.pop(stream.number, None)
            await self.give_up(stream)

    def _lose(self, stream: Stream) -> None:
        """The peer gave the stream up: its task ends where it stands."""
        stream.feed(lost="the other side gave it up")
        if task := self._tasks.get(stream.number):
            task.cancel()

    def _lose_all(self) -> None:
        self._over = "the other side is gone"
        for stream in self._streams.values():
            stream.feed(lost=self._over)
        self._room.set()

    def _refund(self, event: Event) -> None:
        """Bytes of a stream that nobody reads any more still count against the connection's window."""
        if isinstance(event, DataReceived) and event.stream_id:
            self._acknowledge(event.stream_id, event.flow_controlled_length or 0)

    def _acknowledge(self, number: int, count: int) -> None:
        if count:
            with contextlib.suppress(ProtocolError):  # the stream is over
                self._h2.acknowledge_received_data(count, number)

    async def consumed(self, number: int, count: int) -> None:
        self._acknowledge(number, count)
        await self._flush()

    async def open(self, headers: Headers) -> Stream:
        """A new request. Raises StreamLost where the peer is gone."""
        self._check(None)
        stream = Stream(self, self._h2.get_next_available_stream_id(), [])
        self._streams[stream.number] = stream
        self._h2.send_headers(stream.number, headers)
        await self._flush()
        return stream

    async def send_headers(self, stream: Stream, headers: Headers, *, end: bool) -> None:
        self._check(stream)
        stream.answered = True
        self._h2.send_headers(stream.number, headers, end_stream=end)
        await self._flush()

    async def send_data(self, stream: Stream, data: bytes) -> None:
        view = memoryview(data)
        while view:
            self._check(stream)
            room = min(self._h2.local_flow_control_window(stream.number), self._h2.max_outbound_frame_size)
            if room <= 0:
                self._room.clear()
                await self._room.wait()
                continue
            self._h2.send_data(stream.number, bytes(view[:room]))
            view = view[room:]
            await self._flush()

    async def end(self, stream: Stream) -> None:
        self._check(stream)
        self._h2.end_stream(stream.number)
        await self._flush()

    def forget(self, stream: Stream) -> bool:
        """False where it was forgotten before."""
        return self._streams.pop(stream.number, None) is not None

    async def give_up(self, stream: Stream) -> None:
        if not self.forget(stream) or self._over or stream.lost:
            return
        with contextlib.suppress(ProtocolError):  # both sides have ended it
            self._h2.reset_stream(stream.number, ErrorCodes.CANCEL)
        with contextlib.suppress(ConnectionError):
            await self._flush()

    def _check(self, stream: Stream | None) -> None:
        if lost := self._over or (stream.lost if stream else ""):
            raise StreamLost(lost)

    async def _flush(self) -> None:
        """Small frames leave together, once all who are at work have said theirs: each write wakes the peer, and a call's answer alone
        is three frames. Who has much to say waits for the peer."""
        if data := self._h2.data_to_send():
            self._unanswered = 0
            self._unsent += data
            if len(self._unsent) < _LITTLE:
                self._due.set()
            else:
                await self._send()

    async def _write(self) -> None:
        with contextlib.suppress(ConnectionError):  # who reads hears of it, too
            while await self._due.wait():
                await self._send()

    async def _send(self) -> None:
        data, self._unsent = bytes(self._unsent), bytearray()
        self._due.clear()
        if data:
            await self._wire.send(data)


def _connection(*, client: bool) -> H2Connection:
    """A server's headers are our own words, which h2 would take longer to look through than to send. A client's have users' text."""
    made = H2Connection(
        H2Configuration(
            client, header_encoding="utf-8", validate_outbound_headers=client, normalize_outbound_headers=client
        )
    )
    settings = {
        SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW,
        SettingCodes.MAX_CONCURRENT_STREAMS: _MAX_STREAMS,
        SettingCodes.MAX_HEADER_LIST_SIZE: made.DEFAULT_MAX_HEADER_LIST_SIZE,
    }
    # In the first frame: a change would be another one, and its answer.
    made.local_settings = Settings(client, settings)
    made.initiate_connection()
    made.increment_flow_control_window(4 * _WINDOW)
    return made
