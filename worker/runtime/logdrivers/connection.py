"""Connects to a log server at a udp://, tcp://, tcp+tls://, unix:// or unixgram:// address."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import Collection
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import msgspec

from common.errors import InvalidArgument
from common.masking import mask_credentials

_CONNECT_TIMEOUT = 10.0  # seconds
# Seconds; the same timeouts that Fluentd uses. A busy server reads and acknowledges late, so shorter ones would cause constant resends.
_SEND_TIMEOUT, ACK_TIMEOUT = 60.0, 190.0


class LogServerAddress(msgspec.Struct, frozen=True):
    """Locates a log server: by `path` for unix and unixgram, otherwise by `host` and `port`."""

    scheme: str
    host: str = ""
    port: int = 0
    path: str = ""


def parse_log_server_address(text: str, schemes: Collection[str], port: int) -> LogServerAddress:
    """Parse a log server address, with `port` as the default port.

    Raises InvalidArgument if the address is malformed or contains credentials. No log server needs credentials, and they would be
    stored on disk.
    """
    prefix = "" if "://" in text else "tcp://"
    masked = mask_credentials(prefix + text).removeprefix(prefix)  # masking recognizes credentials only after a scheme
    try:
        parts = urlsplit(prefix + text)
        address = LogServerAddress(parts.scheme, parts.hostname or "", parts.port or port, parts.path)
        if parts.username is not None:
            raise InvalidArgument(f"invalid log address {masked!r}: must not contain credentials")
    except ValueError:
        address = LogServerAddress("")
    local = address.scheme.startswith("unix")
    if address.scheme not in schemes or not (address.path if local else address.host):
        raise InvalidArgument(f"invalid log address {masked!r}: expected {format_address_examples(schemes)}")
    return address


def format_address_examples(schemes: Collection[str]) -> str:
    return " or ".join(f"{scheme}://{'/path' if scheme.startswith('unix') else 'host:port'}" for scheme in schemes)


class _WatchedStreamProtocol(asyncio.StreamReaderProtocol):
    """Completes `disconnected` when the connection ends, even if nothing is reading from it."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        super().__init__(reader)
        self.disconnected: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def eof_received(self) -> bool:
        super().eof_received()
        return False  # closes the transport

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self.disconnected.set_result(None)


class LogServerConnection:
    """Sends data to a log server. If `is_datagram` is true, each `send` is a separate message."""

    def __init__(self, address: LogServerAddress, tls: ssl.SSLContext | None = None) -> None:
        self._address = address
        self._tls = tls
        self.is_datagram = address.scheme in ("udp", "unixgram")
        self._socket: socket.socket | None = None
        self._refused: set[Any] = set()  # (family, address) pairs that refused datagrams
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self.disconnected: asyncio.Future[None] | None = None  # of the latest stream

    async def open(self) -> None:
        """Connect, closing any previous connection. Raises OSError."""
        self.close()
        async with asyncio.timeout(_CONNECT_TIMEOUT):
            if self.is_datagram:
                self._socket = await self._open_datagram_socket()
            else:
                await self._open_stream()

    async def _open_stream(self) -> None:
        loop = asyncio.get_running_loop()
        address = self._address
        reader = asyncio.StreamReader()
        protocol = _WatchedStreamProtocol(reader)
        if address.scheme == "unix":
            transport, _ = await loop.create_unix_connection(lambda: protocol, address.path)
        else:
            transport, _ = await loop.create_connection(lambda: protocol, address.host, address.port, ssl=self._tls)
        if self._tls is None:
            transport.set_write_buffer_limits(0)  # a sent line is in the kernel, and so survives the daemon
        self._streams = reader, asyncio.StreamWriter(transport, protocol, reader, loop)
        self.disconnected = protocol.disconnected

    async def _open_datagram_socket(self) -> socket.socket:
        loop = asyncio.get_running_loop()
        if self._address.scheme == "unixgram":
            candidates: list[tuple[int, Any]] = [(socket.AF_UNIX, self._address.path)]
        else:
            resolved = await loop.getaddrinfo(self._address.host, self._address.port, type=socket.SOCK_DGRAM)
            candidates = [(family, address) for family, *_, address in resolved]
        if self._refused.issuperset(candidates):
            self._refused.clear()
        family, address = next(candidate for candidate in candidates if candidate not in self._refused)
        sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        try:
            sock.connect(address)
        except BaseException:
            sock.close()
            raise
        return sock

    async def send(self, data: bytes) -> None:
        """Send `data`. Raises OSError.

        A UNIX stream has no timeout, because the kernel reports a dead server, and a full one would get the data on every retry.
        """
        async with asyncio.timeout(None if self._address.scheme == "unix" else _SEND_TIMEOUT):
            if self._socket is not None:
                await self._send_datagram(self._socket, data)
            elif self._streams is not None:
                reader, writer = self._streams
                if reader.at_eof():
                    raise ConnectionResetError("connection closed by the log server")
                writer.write(data)
                await writer.drain()
            else:
                raise ConnectionError("not connected to the log server")

    async def _send_datagram(self, sock: socket.socket, data: bytes) -> None:
        """Send a datagram. If it is refused, the next connection tries another address.

        For example, `localhost` may resolve to ::1 first while the server listens only on 127.0.0.1.
        """
        try:
            await asyncio.get_running_loop().sock_sendall(sock, data)
            # a local refusal is reported before the call returns
            if error := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(error, os.strerror(error))
        except ConnectionRefusedError:
            self._refused.add((sock.family, sock.getpeername()))
            raise

    async def read(self, seconds: float) -> bytes:
        """Return the server's next bytes, or b"" at EOF. Raises OSError, including a timeout after `seconds`."""
        assert self._streams is not None
        async with asyncio.timeout(seconds):
            return await self._streams[0].read(4096)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        if self._streams is not None:
            writer = self._streams[1]
            with suppress(RuntimeError):  # the event loop is closed
                if self._tls is None:
                    writer.transport.abort()  # only a failed `send` leaves data, which `close` would hold without limit
                else:
                    writer.close()
        self._socket = self._streams = None
