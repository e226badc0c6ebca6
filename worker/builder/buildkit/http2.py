"""Runs HTTP/2 over a hijacked connection, as server or client. h2 handles the framing, and this module the I/O.

`Http2Connection.run()` reads until the peer disconnects and passes each incoming request to `serve` in its own task. A stream's
reader gets Http2StreamLost if the peer disconnects or resets the stream.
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

from common.aio.keyed_tasks import KeyedTasks
from worker.builder.buildkit.frames import Http2FrameCoalescer

Headers = list[tuple[str, str]]


class Http2StreamLost(Exception):
    """The stream ended early, because the peer reset it or disconnected."""


class Http2Stream:
    """One request and its response. `headers` are the request's on a server, and the response's (once received) on a client."""

    def __init__(self, connection: Http2Connection, stream_id: int, headers: Headers) -> None:
        self._connection = connection
        self.stream_id = stream_id
        self.headers: dict[str, str] = {}
        self._add_headers(headers)
        self.headers_sent = False
        self._data = bytearray()
        self._changed = asyncio.Event()
        self._peer_ended = False
        self._lost_reason = ""

    async def read(self) -> bytes:
        """Wait for data and return all that has arrived, or b"" at the end. Raises Http2StreamLost."""
        while not self._data:
            if self._lost_reason:
                raise Http2StreamLost(self._lost_reason)
            if self._peer_ended:
                return b""
            self._changed.clear()
            await self._changed.wait()
        data, self._data = bytes(self._data), bytearray()
        await self._connection.mark_consumed(self.stream_id, len(data))
        return data

    async def send(self, data: bytes) -> None:
        """Send data, waiting for flow control. Raises Http2StreamLost."""
        await self._connection.send_data(self, data)

    async def send_headers(self, headers: Iterable[tuple[str, str]], *, end: bool = False) -> None:
        await self._connection.send_headers(self, list(headers), end=end)

    async def end(self) -> None:
        """Close the sending side of the stream."""
        await self._connection.end_stream(self)

    async def reset(self) -> None:
        """Reset the stream, unless both sides have already ended it."""
        await self._connection.reset_stream(self)

    def detach(self) -> None:
        """Stop tracking the stream without resetting it. Further data from the peer is dropped."""
        self._connection.detach_stream(self)

    @property
    def peer_ended(self) -> bool:
        return self._peer_ended

    @property
    def lost_reason(self) -> str:
        return self._lost_reason

    def _add_headers(self, headers: Iterable[tuple[str, str]]) -> None:
        """Add headers, joining repeated names with commas as HTTP specifies."""
        for name, value in headers:
            self.headers[name] = f"{self.headers[name]},{value}" if name in self.headers else value

    def feed(
        self, data: bytes = b"", headers: Iterable[tuple[str, str]] = (), *, ended: bool = False, lost_reason: str = ""
    ) -> None:
        """Deliver what the connection received for this stream."""
        self._data += data
        self._add_headers(headers)
        self._peer_ended |= ended
        self._lost_reason = self._lost_reason or lost_reason
        self._changed.set()


_WINDOW_SIZE = 1 << 20  # flow control window per stream, in bytes
_MAX_STREAMS = 256  # concurrent streams per peer
# A client that walks a directory sends each file's metadata separately, and handling each small write would keep a CPU busy. So after
# _TRICKLE_READS reads without a send, the read loop pauses for _BATCH_DELAY seconds whenever a read returns fewer than _SMALL_IO_SIZE
# bytes.
_TRICKLE_READS, _SMALL_IO_SIZE, _BATCH_DELAY = 30, 16 << 10, 0.002


class ByteTransport(Protocol):
    """The byte stream under a connection, such as worker.api.http.HijackedConnection."""

    async def read(self) -> bytes:
        """Return the next bytes, or b"" at the end."""

    async def send(self, data: bytes) -> None:
        """Buffer the bytes immediately, in call order, then wait if the peer is slow."""


StreamHandler = Callable[[Http2Stream], Awaitable[None]]


class Http2Connection:
    """An HTTP/2 server that passes requests to `serve`, or a client if `serve` is None."""

    def __init__(self, transport: ByteTransport, serve: StreamHandler | None = None) -> None:
        self._transport = transport
        self._handler = serve
        self._coalescer = Http2FrameCoalescer(at_server=serve is not None)
        self._streams: dict[int, Http2Stream] = {}
        self._handlers = KeyedTasks("HTTP/2 stream", self._run_handler)
        self._window_changed = asyncio.Event()
        self._closed_reason = ""
        self._reads_since_send = 0
        self._send_buffer = bytearray()
        self._has_output = asyncio.Event()  # set while `_send_buffer` has data

    @cached_property
    def _h2(self) -> H2Connection:
        """The h2 state machine. It is created lazily, because buildx opens two connections only as probes."""
        return _create_h2(client=self._handler is None)

    async def run(self) -> None:
        """Run until the peer disconnects, then fail all streams and cancel all handlers."""
        async with asyncio.TaskGroup() as group:
            writer = group.create_task(self._write_loop())
            try:
                if self._handler is None:  # a server waits for the client's preface
                    await self._flush()
                await self._read_loop(group)
            except (ConnectionError, ProtocolError):
                pass  # the connection is unusable
            finally:
                self._fail_all_streams()
                writer.cancel()
                self._handlers.cancel(*self._handlers)

    async def _read_loop(self, group: asyncio.TaskGroup) -> None:
        while data := await self._transport.read():
            for event in self._h2.receive_data(self._coalescer.coalesce(data)):
                self._handle_event(event, group)
                if isinstance(event, ConnectionTerminated):
                    return
            await self._flush()
            self._reads_since_send += 1
            if self._reads_since_send > _TRICKLE_READS and len(data) < _SMALL_IO_SIZE:
                await asyncio.sleep(_BATCH_DELAY)

    def _handle_event(self, event: Event, group: asyncio.TaskGroup) -> None:
        if isinstance(event, RequestReceived) and self._handler and event.stream_id and event.headers:
            self._streams[event.stream_id] = Http2Stream(self, event.stream_id, list(event.headers))  # type: ignore[arg-type]
            self._handlers.start(group, event.stream_id, self._streams[event.stream_id], self._handler)
            return
        self._window_changed.set()  # a window may have grown, or a waiting stream may be lost
        stream = self._streams.get(getattr(event, "stream_id", None) or 0)
        if stream is None:
            self._acknowledge_dropped(event)
        elif isinstance(event, DataReceived):
            stream.feed(event.data or b"")
            self._acknowledge(stream.stream_id, (event.flow_controlled_length or 0) - len(event.data or b""))  # padding
        elif isinstance(event, (ResponseReceived, TrailersReceived)):
            stream.feed(headers=list(event.headers or []))  # type: ignore[arg-type]
        elif isinstance(event, StreamEnded):
            stream.feed(ended=True)
        elif isinstance(event, StreamReset):
            stream.feed(lost_reason="stream reset by peer")
            self._handlers.cancel(stream.stream_id)

    async def _run_handler(self, _: int, stream: Http2Stream, serve: StreamHandler) -> None:
        try:
            await serve(stream)
        except* (Http2StreamLost, ConnectionError, ProtocolError):
            pass  # the peer can no longer receive a response
        finally:
            await self.reset_stream(stream)

    def _fail_all_streams(self) -> None:
        self._closed_reason = "connection closed by peer"
        for stream in self._streams.values():
            stream.feed(lost_reason=self._closed_reason)
        self._window_changed.set()

    def _acknowledge_dropped(self, event: Event) -> None:
        """Acknowledge data of an untracked stream, since it still counts against the connection's window."""
        if isinstance(event, DataReceived) and event.stream_id:
            self._acknowledge(event.stream_id, event.flow_controlled_length or 0)

    def _acknowledge(self, stream_id: int, count: int) -> None:
        if count:
            with contextlib.suppress(ProtocolError):  # the stream is closed
                self._h2.acknowledge_received_data(count, stream_id)

    async def mark_consumed(self, stream_id: int, count: int) -> None:
        self._acknowledge(stream_id, count)
        await self._flush()

    async def open_stream(self, headers: Headers) -> Http2Stream:
        """Start a request. Raises Http2StreamLost if the peer has disconnected."""
        self._raise_if_lost(None)
        stream = Http2Stream(self, self._h2.get_next_available_stream_id(), [])
        self._streams[stream.stream_id] = stream
        self._h2.send_headers(stream.stream_id, headers)
        await self._flush()
        return stream

    async def send_headers(self, stream: Http2Stream, headers: Headers, *, end: bool) -> None:
        self._raise_if_lost(stream)
        stream.headers_sent = True
        self._h2.send_headers(stream.stream_id, headers, end_stream=end)
        await self._flush()

    async def send_data(self, stream: Http2Stream, data: bytes) -> None:
        view = memoryview(data)
        while view:
            self._raise_if_lost(stream)
            window = min(self._h2.local_flow_control_window(stream.stream_id), self._h2.max_outbound_frame_size)
            if window <= 0:
                self._window_changed.clear()
                await self._window_changed.wait()
                continue
            self._h2.send_data(stream.stream_id, bytes(view[:window]))
            view = view[window:]
            await self._flush()

    async def end_stream(self, stream: Http2Stream) -> None:
        self._raise_if_lost(stream)
        self._h2.end_stream(stream.stream_id)
        await self._flush()

    def detach_stream(self, stream: Http2Stream) -> bool:
        """Stop tracking the stream. Return False if it was not tracked."""
        return self._streams.pop(stream.stream_id, None) is not None

    async def reset_stream(self, stream: Http2Stream) -> None:
        if not self.detach_stream(stream) or self._closed_reason or stream.lost_reason:
            return
        with contextlib.suppress(ProtocolError):  # both sides have already ended it
            self._h2.reset_stream(stream.stream_id, ErrorCodes.CANCEL)
        with contextlib.suppress(ConnectionError):
            await self._flush()

    def _raise_if_lost(self, stream: Http2Stream | None) -> None:
        if reason := self._closed_reason or (stream.lost_reason if stream else ""):
            raise Http2StreamLost(reason)

    async def _flush(self) -> None:
        """Queue h2's pending output. Large amounts are sent immediately, which applies backpressure.
        Small frames are batched until other ready tasks have run: each write wakes the peer, and one response is three frames.
        """
        if data := self._h2.data_to_send():
            self._reads_since_send = 0
            self._send_buffer += data
            if len(self._send_buffer) < _SMALL_IO_SIZE:
                self._has_output.set()
            else:
                await self._send_buffered()

    async def _write_loop(self) -> None:
        with contextlib.suppress(ConnectionError):  # the reader gets the same error
            while await self._has_output.wait():
                await self._send_buffered()

    async def _send_buffered(self) -> None:
        data, self._send_buffer = bytes(self._send_buffer), bytearray()
        self._has_output.clear()
        if data:
            await self._transport.send(data)


def _create_h2(*, client: bool) -> H2Connection:
    """Create the h2 state machine. Outbound headers are validated only for a client, whose headers contain user input.

    A server's headers are generated here, and validating them takes longer than sending them.
    """
    connection = H2Connection(
        H2Configuration(
            client, header_encoding="utf-8", validate_outbound_headers=client, normalize_outbound_headers=client
        )
    )
    settings = {
        SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW_SIZE,
        SettingCodes.MAX_CONCURRENT_STREAMS: _MAX_STREAMS,
        SettingCodes.MAX_HEADER_LIST_SIZE: connection.DEFAULT_MAX_HEADER_LIST_SIZE,
    }
    # Put the settings in the first frame. Changing them later would take another frame and its acknowledgment.
    connection.local_settings = Settings(client, settings)
    connection.initiate_connection()
    connection.increment_flow_control_window(4 * _WINDOW_SIZE)
    return connection
