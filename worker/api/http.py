"""Provides the HTTP helpers specific to the Engine API: container stream formats and connection hijacking."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import select
import socket
import ssl
import termios
from collections.abc import AsyncIterator
from io import FileIO

from aiohttp import web

from worker.api.versions.negotiation import MAX_API_VERSION, api_version_of_request
from worker.runtime.process import wait_writable

RAW_STREAM_TYPE = "application/vnd.docker.raw-stream"
MULTIPLEXED_STREAM_TYPE = "application/vnd.docker.multiplexed-stream"
# Marks a request that only wraps other requests, which are audited separately.
SKIP_AUDIT_KEY: web.RequestKey[bool] = web.RequestKey("wrapper", bool)
UPGRADE_PRIOR_KNOWLEDGE = "h2"  # Upgrade value for a connection that already uses HTTP/2
STREAM_READ_SIZE = 256 << 10  # bytes
_CLOSE_TIMEOUT = 10  # seconds for the client to close its side
_HEADER_READ_TIMEOUT = 0.05  # seconds for the client to read the response headers
_HEADER_POLL_INTERVAL = 0.0003  # seconds between checks of the send queue


def route_name(request: web.Request) -> str:
    """Return "METHOD /route/pattern" without the API version. The pattern is empty if no route matched."""
    resource = request.match_info.route.resource
    return f"{request.method} {resource.canonical if resource is not None else ''}"


def stream_content_type(request: web.Request, *, multiplexed: bool) -> str:
    """Return the content type of container output. Clients older than API 1.42 know only the raw type."""
    return MULTIPLEXED_STREAM_TYPE if multiplexed and api_version_of_request(request) >= (1, 42) else RAW_STREAM_TYPE


def frame_header(stream: int, size: int) -> bytes:
    """Return the header of a frame in Docker's multiplexed format: stream id, three zero bytes and the length of the data."""
    return bytes((stream, 0, 0, 0)) + size.to_bytes(4, "big")


class HijackedConnection(web.StreamResponse):
    """Wraps a connection that was upgraded to a raw bidirectional stream, as for `docker attach` and `docker exec`.

    The handler returns it when done. `read()` returns b"" at the client's EOF, after which output can still be sent. `send()`
    waits for a slow client and raises ConnectionError if it has disconnected.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__(status=101)
        self._reader = reader
        self._writer = writer

    async def prepare(self, request: web.BaseRequest) -> None:
        """Do nothing: the headers were sent when the connection was hijacked."""

    async def write_eof(self, data: bytes = b"") -> None:
        """Flush and close the connection after the handler returns.

        Input is drained until the client closes its side. Closing with unread input would reset the connection and lose output in
        flight.
        """
        try:
            with contextlib.suppress(OSError):
                await asyncio.gather(_send_eof(self._writer), self._discard_input())
                await self._discard_input()
        finally:
            self._writer.close()
        with contextlib.suppress(OSError, TimeoutError):
            async with asyncio.timeout(_CLOSE_TIMEOUT):
                await self._writer.wait_closed()

    async def _discard_input(self) -> None:
        """Read until the client closes its side or stays silent for `_CLOSE_TIMEOUT`."""
        with contextlib.suppress(TimeoutError):
            while True:
                async with asyncio.timeout(_CLOSE_TIMEOUT):
                    if not await self._reader.read(STREAM_READ_SIZE):
                        return

    async def read(self) -> bytes:
        try:
            return await self._reader.read(STREAM_READ_SIZE)
        except OSError:
            return b""

    async def send(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def send_frame(self, stream: int, data: bytes) -> None:
        await self.send(frame_header(stream, len(data)) + data)

    def duplicate_plain_socket(self) -> socket.socket | None:
        """Return a non-blocking duplicate of the socket, or None if it is not plain, is closing or has output queued."""
        transport = self._writer.transport
        plain = _find_plain_socket(transport)
        if plain is None or transport.is_closing() or transport.get_write_buffer_size():
            return None
        return plain.dup()

    @contextlib.asynccontextmanager
    async def pause_reading(self) -> AsyncIterator[bytes]:
        """Leave the input in the socket during the block, and yield the bytes that were already received."""
        transport = self._writer.transport
        assert isinstance(transport, asyncio.Transport)
        buffered = await self._reader.read(len(self._reader._buffer))  # type: ignore[attr-defined]  # never waits
        transport.pause_reading()
        try:
            yield buffered
        finally:
            transport.resume_reading()

    def is_closing(self) -> bool:
        return self._writer.is_closing()

    def has_disconnected(self) -> bool:
        """Return whether the connection is closed in both directions."""
        if self.is_closing():
            return True
        poll = select.poll()
        poll.register(self._writer.get_extra_info("socket"), 0)  # a hangup is always reported
        return bool(poll.poll(0))

    async def wait_until_headers_read(self) -> None:
        """Wait briefly until the client has read the headers, because docker-py loses data that arrives together with them."""
        connection = self._writer.get_extra_info("socket")
        deadline = asyncio.get_running_loop().time() + _HEADER_READ_TIMEOUT
        unread = bytearray(4)
        while asyncio.get_running_loop().time() < deadline:
            try:
                fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, unread)
            except OSError:
                return  # disconnected; the next write reports it
            if not any(unread):
                return
            await asyncio.sleep(_HEADER_POLL_INTERVAL)


async def hijack(request: web.Request, content_type: str) -> HijackedConnection:
    """Take over the connection and send 101 UPGRADED (200 without an Upgrade header). The body must already be read."""
    client = take_over_connection(request)
    await client.send(_upgrade_response(request, content_type))
    if route_name(request) != "POST /grpc":  # gRPC clients write first, after reading the headers
        await client.wait_until_headers_read()
    return client


def _find_plain_socket(transport: asyncio.BaseTransport) -> socket.socket | None:
    """Return the socket that carries exactly the transport's bytes. TLS and the streams of HTTP/2 have none."""
    if not isinstance(transport, asyncio.selector_events._SelectorSocketTransport):  # type: ignore[attr-defined]
        return None
    plain: socket.socket = transport.get_extra_info("socket")
    return plain


class _HijackedProtocol(asyncio.StreamReaderProtocol):
    """Notifies the HTTP server when a hijacked connection closes, because it counts open connections."""

    def __init__(self, reader: asyncio.StreamReader, server: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().__init__(reader)
        self._server = server
        self._socket = _find_plain_socket(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._socket is not None:
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)  # a duplicate must not keep the connection open
        super().connection_lost(exc)
        self._server.connection_lost(exc)


def take_over_connection(request: web.Request) -> HijackedConnection:
    """Take over the connection without responding. The body must already be read. Raises ConnectionResetError."""
    protocol, transport = request.protocol, request.transport
    if transport is None:
        raise ConnectionResetError("client disconnected")
    assert isinstance(transport, asyncio.Transport)
    # Bytes received after the request, which aiohttp has no public API for. worker/api/transport/protocol_sniffer.py also puts data here.
    buffered = protocol._message_tail
    protocol._message_tail = b""
    protocol.close()
    reader = asyncio.StreamReader(limit=1 << 20)
    hijacked = _HijackedProtocol(reader, protocol, transport)
    _allow_tls_half_close(transport)
    transport.set_protocol(hijacked)
    hijacked.connection_made(transport)
    transport.resume_reading()
    if buffered:
        reader.feed_data(buffered)
    writer = asyncio.StreamWriter(transport, hijacked, reader, asyncio.get_running_loop())
    return HijackedConnection(reader, writer)


def _upgrade_response(request: web.Request, content_type: str) -> bytes:
    """Build the response headers. Like Docker, ignore "Connection: Upgrade", which can remain after a proxy strips Upgrade."""
    if upgrade := request.headers.get("Upgrade"):
        lines = ["HTTP/1.1 101 UPGRADED", f"Content-Type: {content_type}", "Connection: Upgrade", f"Upgrade: {upgrade}"]
    else:
        lines = ["HTTP/1.1 200 OK", f"Content-Type: {RAW_STREAM_TYPE}"]
    lines.append(f"Api-Version: {MAX_API_VERSION}")
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def _allow_tls_half_close(transport: asyncio.Transport) -> None:
    """Stop asyncio from closing a TLS connection on the client's EOF. Clients without input send EOF immediately."""
    tls = getattr(transport, "_ssl_protocol", None)
    if tls is None:
        return
    shut_down = tls._start_shutdown

    def shut_down_if_closed() -> None:
        if transport._closed:  # type: ignore[attr-defined]  # closed locally, not by the client's EOF
            shut_down()

    tls._start_shutdown = shut_down_if_closed


async def _flush_tls(writer: asyncio.StreamWriter, encrypted: asyncio.Transport) -> None:
    """Wait until the kernel has all output, because asyncio discards its buffers once both sides have sent EOF."""
    writer.transport.set_write_buffer_limits(high=1)  # with 0, an empty buffer would count as full
    await writer.drain()  # this does not cover the buffer of `encrypted`
    fd = encrypted.get_extra_info("socket").fileno()
    with FileIO(os.dup(fd)) as connection:  # the event loop reserves the original descriptor
        while encrypted.get_write_buffer_size():
            await wait_writable(connection.fileno())


async def _send_eof(writer: asyncio.StreamWriter) -> None:
    """Send EOF to the client but keep reading. asyncio does not support this over TLS."""
    tls = getattr(writer.transport, "_ssl_protocol", None)
    if writer.is_closing():
        return
    if tls is None:
        writer.write_eof()
        return
    await _flush_tls(writer, tls._transport)
    while tls._incoming.pending and not writer.is_closing():  # noqa: ASYNC110 - unwrap() fails on pending input; another task reads it
        await asyncio.sleep(0)
    if not writer.is_closing():
        with contextlib.suppress(ssl.SSLError):  # unwrap() tries to read the client's close_notify
            tls._sslobj.unwrap()
        tls._process_outgoing()
