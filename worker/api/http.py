"""What the Engine API adds to common.http: streams of containers, and taking connections over.

An endpoint module has `routes(engine) -> list[RouteDef]`.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import ssl
import termios

from aiohttp import web

from worker.api.versions.asked import MAX_API_VERSION, request_version

RAW_STREAM_TYPE = "application/vnd.docker.raw-stream"
MULTIPLEXED_STREAM_TYPE = "application/vnd.docker.multiplexed-stream"
SKIP_AUDIT_KEY: web.RequestKey[bool] = web.RequestKey(
    "wrapper", bool
)  # of requests that only brought others, which speak for themselves
UPGRADE_PRIOR_KNOWLEDGE = "h2"  # the header Upgrade of a connection that speaks HTTP/2 already
_CLOSE_TIMEOUT = 10  # seconds that a client may take to close its side
_HEADER_READ_TIMEOUT = 0.05  # seconds that a client may take to fetch an answer's head
_HEADER_POLL_INTERVAL = 0.0003  # seconds between looks whether it has


def route_name(request: web.Request) -> str:
    """The method and the path of the route that serves a request, without the API's version; "" for the path where there is none."""
    resource = request.match_info.route.resource
    return f"{request.method} {resource.canonical if resource is not None else ''}"


def stream_content_type(request: web.Request, *, multiplexed: bool) -> str:
    """The content type of a container's output; clients before 1.42 know one name only."""
    return MULTIPLEXED_STREAM_TYPE if multiplexed and request_version(request) >= (1, 42) else RAW_STREAM_TYPE


class HijackedConnection(web.StreamResponse):
    """A connection that left HTTP: bytes both ways, as `docker attach` and `docker exec` use it.

    The handler returns it when it is done. `read()` gives the client's bytes (b"" at its end of input: a half-closed connection
    still takes our output), `send()` waits while the client is slow and raises ConnectionError when it is gone.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__(status=101)
        self._reader = reader
        self._writer = writer

    async def prepare(self, request: web.BaseRequest) -> None:
        """Nothing: the answer's head went out when the connection was taken over."""

    async def write_eof(self, data: bytes = b"") -> None:
        """Flush and close, once the handler has returned.

        What the client still sends is read until it has fetched the end: closed before, the connection would be reset, and what is
        on its way be lost.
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
        """Read until the client closes its side, or sends nothing for a while."""
        with contextlib.suppress(TimeoutError):
            while True:
                async with asyncio.timeout(_CLOSE_TIMEOUT):
                    if not await self._reader.read(32 * 1024):
                        return

    async def read(self) -> bytes:
        try:
            return await self._reader.read(32 * 1024)
        except OSError:
            return b""

    async def send(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def send_frame(self, stream: int, data: bytes) -> None:
        """Docker's multiplexed frame: stream, three zero bytes, length, data."""
        await self.send(bytes((stream, 0, 0, 0)) + len(data).to_bytes(4, "big") + data)

    def is_closing(self) -> bool:
        return self._writer.is_closing()

    async def wait_until_headers_read(self) -> None:
        """Wait a moment until the client has fetched the head: docker-py loses what it receives together with it."""
        connection = self._writer.get_extra_info("socket")
        deadline = asyncio.get_running_loop().time() + _HEADER_READ_TIMEOUT
        unread = bytearray(4)
        while asyncio.get_running_loop().time() < deadline:
            try:
                fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, unread)
            except OSError:
                return  # it is gone, which whoever writes next is told
            if not any(unread):
                return
            await asyncio.sleep(_HEADER_POLL_INTERVAL)


async def hijack(request: web.Request, content_type: str) -> HijackedConnection:
    """Answer 101 UPGRADED (200 to clients that did not ask for it) and take the connection over; read the body before."""
    client = take_over_connection(request)
    await client.send(_upgrade_response(request, content_type))
    if route_name(request) != "POST /grpc":  # there the client speaks first, by when it has the head
        await client.wait_until_headers_read()
    return client


class _HijackedProtocol(asyncio.StreamReaderProtocol):
    """Tells the HTTP server of the connection's end: it counts those that are open."""

    def __init__(self, reader: asyncio.StreamReader, server: web.RequestHandler) -> None:
        super().__init__(reader)
        self._server = server

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._server.connection_lost(exc)


def take_over_connection(request: web.Request) -> HijackedConnection:
    """The connection as it is, for who writes the answer's head too; read the body before. Raises ConnectionResetError."""
    protocol, transport = request.protocol, request.transport
    if transport is None:
        raise ConnectionResetError("the client is gone")
    assert isinstance(transport, asyncio.Transport)
    # What the client sent behind its request; aiohttp offers no other way to it (greeting.py puts it there).
    early = protocol._message_tail
    protocol._message_tail = b""
    protocol.close()
    reader = asyncio.StreamReader(limit=1 << 20)
    taken = _HijackedProtocol(reader, protocol)
    _allow_tls_half_close(transport)
    transport.set_protocol(taken)
    taken.connection_made(transport)
    transport.resume_reading()
    if early:
        reader.feed_data(early)
    writer = asyncio.StreamWriter(transport, taken, reader, asyncio.get_running_loop())
    return HijackedConnection(reader, writer)


def _upgrade_response(request: web.Request, content_type: str) -> bytes:
    """As from Docker, the header Upgrade alone decides: proxies take it out, and leave "Connection: Upgrade"."""
    if upgrade := request.headers.get("Upgrade"):
        lines = ["HTTP/1.1 101 UPGRADED", f"Content-Type: {content_type}", "Connection: Upgrade", f"Upgrade: {upgrade}"]
    else:
        lines = ["HTTP/1.1 200 OK", f"Content-Type: {RAW_STREAM_TYPE}"]
    lines.append(f"Api-Version: {MAX_API_VERSION}")
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def _allow_tls_half_close(transport: asyncio.Transport) -> None:
    """Keep our side open when the client ends its input, as clients without any do at once. asyncio does so by itself but over TLS."""
    tls = getattr(transport, "_ssl_protocol", None)
    if tls is None:
        return
    shut_down = tls._start_shutdown

    def shut_down_if_closed() -> None:
        if transport._closed:  # type: ignore[attr-defined]  # by us: not by the client's end of input
            shut_down()

    tls._start_shutdown = shut_down_if_closed


async def _send_eof(writer: asyncio.StreamWriter) -> None:
    """Tell the client that nothing more comes, and go on reading. asyncio cannot do so over TLS."""
    tls = getattr(writer.transport, "_ssl_protocol", None)
    if writer.is_closing():
        return
    if tls is None:
        writer.write_eof()
        return
    writer.transport.set_write_buffer_limits(high=1)  # with 0 an empty buffer would be full
    await writer.drain()
    while tls._incoming.pending and not writer.is_closing():  # noqa: ASYNC110 - OpenSSL would take input for an attack: others read it
        await asyncio.sleep(0)
    if not writer.is_closing():
        with contextlib.suppress(ssl.SSLError):  # it wants to read the client's answer
            tls._sslobj.unwrap()
        tls._process_outgoing()
