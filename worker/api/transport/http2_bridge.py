"""Bridges HTTP/2 requests to the HTTP/1 server by presenting each stream as a separate connection.

Requests are sent as HTTP/1.0, so the response body is unframed, ends at connection close and can be copied directly to the
stream.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from worker.builder.buildkit.http2 import Http2Stream, Http2StreamLost

_END_OF_HEADERS = b"\r\n\r\n"
_WRITE_BUFFER_LIMIT = 1 << 18  # response bytes buffered before the server is paused
_HOP_BY_HOP_HEADERS = frozenset({"connection", "keep-alive", "transfer-encoding", "upgrade"})  # not valid in HTTP/2


class Http2Bridge:
    """Serves the streams of one connection. `server` creates an HTTP/1 protocol instance, and `connection` identifies the client."""

    def __init__(self, server: Callable[[], asyncio.Protocol], connection: asyncio.BaseTransport) -> None:
        self._protocol_factory = server
        self._connection = connection

    async def __call__(self, stream: Http2Stream) -> None:
        transport = _StreamTransport(self._protocol_factory(), stream, self._connection)
        transport.connect()
        try:
            async with asyncio.TaskGroup() as group:
                request_task = group.create_task(_relay_request(stream, transport))
                await _relay_response(stream, transport)
                request_task.cancel()
        finally:
            transport.disconnect()


async def _relay_request(stream: Http2Stream, transport: _StreamTransport) -> None:
    chunked = not stream.peer_ended and "content-length" not in stream.headers
    transport.feed(_encode_request_head(stream.headers, chunked=chunked))
    with suppress(Http2StreamLost):  # the response side fails too
        while data := await stream.read():
            await transport.wait_until_reading()
            transport.feed(b"%x\r\n%b\r\n" % (len(data), data) if chunked else data)
        if chunked:
            transport.feed(b"0\r\n\r\n")


def _encode_request_head(headers: Mapping[str, str], *, chunked: bool) -> bytes:
    lines = [f"{headers[':method']} {headers[':path']} HTTP/1.0", f"host: {headers.get(':authority', '')}"]
    lines += [
        f"{name}: {value}" for name, value in headers.items() if name[0] != ":" and name not in _HOP_BY_HOP_HEADERS
    ]
    if chunked:
        lines.append("transfer-encoding: chunked")
    return "\r\n".join(lines).encode("utf-8", "surrogateescape") + _END_OF_HEADERS


async def _relay_response(stream: Http2Stream, transport: _StreamTransport) -> None:
    """Relay the response until the server closes the connection. If the server aborts, do not end the stream normally."""
    data = b""
    while _END_OF_HEADERS not in data:
        if not (chunk := await transport.read_output()):
            return
        data += chunk
    head, _, data = data.partition(_END_OF_HEADERS)
    status_line, *lines = head.decode("utf-8", "surrogateescape").split("\r\n")
    pairs = [(name.lower(), value.strip()) for name, _, value in (line.partition(":") for line in lines)]
    await stream.send_headers(
        [(":status", status_line.split()[1]), *(pair for pair in pairs if pair[0] not in _HOP_BY_HOP_HEADERS)]
    )
    while data or (data := await transport.read_output()):
        await stream.send(data)
        data = b""
    if not transport.aborted:
        await stream.end()


class _StreamTransport(asyncio.Transport):
    """Acts as the HTTP/1 server's connection for one stream."""

    def __init__(self, server: asyncio.Protocol, stream: Http2Stream, connection: asyncio.BaseTransport) -> None:
        super().__init__()
        self._protocol: asyncio.BaseProtocol = server
        self._stream = stream
        self._connection = connection
        self._output = bytearray()
        self._output_ready = asyncio.Event()
        self._reading = asyncio.Event()
        self._reading.set()
        self._paused = False
        self._closing = self._eof_written = False
        self.aborted = False

    def connect(self) -> None:
        self._protocol.connection_made(self)

    def disconnect(self) -> None:
        """Report the connection as lost. The handler keeps running, as when a client disconnects."""
        self._closing = True
        self._protocol.connection_lost(None)

    def feed(self, data: bytes) -> None:
        assert isinstance(self._protocol, asyncio.Protocol)
        if not self._closing:
            self._protocol.data_received(data)

    async def wait_until_reading(self) -> None:
        await self._reading.wait()

    async def read_output(self) -> bytes:
        """Return the server's pending output, or b"" at EOF."""
        while not self._output and not (self._closing or self._eof_written):
            self._output_ready.clear()
            await self._output_ready.wait()
        data, self._output = bytes(self._output), bytearray()
        if self._paused:
            self._paused = False
            self._protocol.resume_writing()
        return data

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if self._closing:
            return
        self._output += data
        self._output_ready.set()
        if len(self._output) > _WRITE_BUFFER_LIMIT and not self._paused:
            self._paused = True
            self._protocol.pause_writing()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._eof_written = True
        self._output_ready.set()

    def close(self) -> None:
        self._closing = True
        self._output_ready.set()

    def abort(self) -> None:
        self.aborted = True
        self._output.clear()
        self.close()

    def is_closing(self) -> bool:
        return self._closing or bool(self._stream.lost_reason)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._connection.get_extra_info(name, default)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_write_buffer_size(self) -> int:
        return len(self._output)

    def is_reading(self) -> bool:
        return self._reading.is_set()

    def pause_reading(self) -> None:
        self._reading.clear()

    def resume_reading(self) -> None:
        self._reading.set()
