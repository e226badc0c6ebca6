"""Stands between a socket and its TLS protocol until the client authenticates, and charges its work to the anonymous budget.

Each read is small and waits for its turn. The handshake, decryption and HTTP parsing all run inside that step. Once the client has
authenticated, the socket is connected directly to the TLS protocol, so nodes and users pay nothing for this.
"""

from __future__ import annotations

import asyncio
import select
import ssl
import types
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable, Coroutine, Generator
from typing import Any, NamedTuple, TypeVar, cast

from common.api.anonymous_budget import AnonymousConnections, running_loop_budget, source_of_transport

T = TypeVar("T")

UNAUTHENTICATED_TIMEOUT = 10.0  # seconds until a request must have arrived
UNAUTHENTICATED_LIFETIME = 60.0  # seconds; enough for a slow download of a dashboard file, or a slow identity provider
READ_SIZE = 16 << 10  # bytes
# Seconds that each `READ_SIZE` bytes cost at least, in either direction. This bounds buffers to 10 MB per second.
MIN_TRANSFER_COST = 0.0004
_SETUP_COST = 0.0005  # seconds to accept and close a connection, which happens outside its steps
_EXTRA_INFO_KEY = "anonymous_connection"


class AnonymousListener(NamedTuple):
    """Describes one TLS port. `max_head_size` limits the bytes that are not a body."""

    create_protocol: Callable[[], asyncio.BaseProtocol]
    tls: ssl.SSLContext
    connections: AnonymousConnections
    max_head_size: int


class _TlsProtocol(SSLProtocol):
    max_size = READ_SIZE  # of the buffer that each connection allocates


class AnonymousConnection(asyncio.BufferedProtocol):
    """Is the protocol of an accepted socket until `admit` is called. The HTTP server gets it from `find_anonymous_connection`."""

    def __init__(self, listener: AnonymousListener) -> None:
        self.source = ""
        self.max_head_size = listener.max_head_size
        self.has_request = False
        self.is_admitted = False
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._budget = running_loop_budget()
        self._socket: asyncio.Transport
        self._tls: SSLProtocol | None = None  # created in the first step
        self._buffer = bytearray()
        self._unprocessed = 0  # bytes in the buffer
        self._spent = 0.0
        self._lifetime_timer: asyncio.TimerHandle
        self._idle_timer: asyncio.TimerHandle

    def admit(self) -> None:
        """Lift all limits, because the client has authenticated."""
        if self.is_admitted or self._tls is None:
            return
        self.is_admitted = True
        self._release()
        self._budget.record_authentication(self.source, refund=self._spent)
        if self._socket.is_closing():
            return

        self._tls.max_size = SSLProtocol.max_size  # type: ignore[misc]
        self._socket.set_protocol(self._tls)
        if self._unprocessed:
            self._process_buffer()
        self._tls = None
        self._buffer = bytearray()

    def abort(self) -> None:
        self._release()
        self._socket.abort()

    def charge(self, seconds: float) -> None:
        if not self.is_admitted:
            self._spent += seconds
            self._budget.charge(seconds)

    @types.coroutine
    def run_metered(self, coroutine: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
        """Await a coroutine, and charge the time for which it occupies the event loop."""
        error: BaseException | None = None
        while True:
            started_at = self._loop.time()
            try:
                awaited = coroutine.send(None) if error is None else coroutine.throw(error)
            except StopIteration as result:
                return cast(T, result.value)
            finally:
                error = None
                self.charge(self._loop.time() - started_at)

            try:
                yield awaited
            except BaseException as thrown:  # noqa: BLE001  # such as a cancellation, which the coroutine must receive
                error = thrown

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        self.source = source_of_transport(transport)
        self._lifetime_timer = self._loop.call_later(UNAUTHENTICATED_LIFETIME, self.abort)
        self._idle_timer = self._loop.call_later(UNAUTHENTICATED_TIMEOUT, self._abort_if_idle)
        self._listener.connections.add(self.source, self.abort)

    def get_buffer(self, sizehint: int) -> bytearray:
        if not self._buffer:
            self._buffer = bytearray(READ_SIZE)
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._unprocessed = nbytes
        self._socket.pause_reading()
        self._budget.submit(self.source, self._run_step, is_new_connection=self._tls is None)

    def eof_received(self) -> bool | None:
        return cast(asyncio.BufferedProtocol, self._tls).eof_received() if self._tls else None

    def pause_writing(self) -> None:
        if self._tls:
            self._tls.pause_writing()

    def resume_writing(self) -> None:
        if self._tls:
            self._tls.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._release()
        if self._tls:
            self._tls.connection_lost(exc)
        self._tls = None  # it refers to this object, and its buffers should not wait for the garbage collector
        self._buffer = bytearray()

    def _run_step(self) -> None:
        started_at = self._loop.time()
        if (
            self._tls is None and self._has_client_left()
        ):  # otherwise a backlog of abandoned attempts would starve the retries
            self.abort()
            self.charge(self._loop.time() - started_at)
            return

        if self._tls is None:
            self.charge(_SETUP_COST)
        try:
            self._process_buffer()
        except OSError:  # includes SSLError
            self.abort()
        self.charge(max(self._loop.time() - started_at, MIN_TRANSFER_COST))

    def _has_client_left(self) -> bool:
        if self._socket.is_closing():
            return True
        poll = select.poll()
        poll.register(self._socket.get_extra_info("socket"), select.POLLRDHUP)
        return bool(poll.poll(0))

    def _process_buffer(self) -> None:
        size = self._unprocessed
        self._unprocessed = 0
        if self._socket.is_closing():
            return

        self._socket.resume_reading()  # first, because the TLS protocol may pause it again
        tls = self._tls or self._start_tls()
        tls.get_buffer(size)[:size] = self._buffer[:size]
        tls.buffer_updated(size)

    def _start_tls(self) -> SSLProtocol:
        self._idle_timer.cancel()  # the client's time starts when it gets its first turn
        self._idle_timer = self._loop.call_later(UNAUTHENTICATED_TIMEOUT, self._abort_if_idle)
        # It has waited longest, so a full port would otherwise abort it before the handshake is finished.
        self._listener.connections.discard(self.source, self.abort)
        self._listener.connections.add(self.source, self.abort)

        protocol = self._listener.create_protocol()
        self._tls = _TlsProtocol(self._loop, protocol, self._listener.tls, None, server_side=True)  # type: ignore[arg-type]
        self._tls._extra[_EXTRA_INFO_KEY] = self
        self._tls.connection_made(self._socket)
        return self._tls

    def _abort_if_idle(self) -> None:
        """Spare a client that waits for its turn, so that all nodes of a large cluster can reconnect simultaneously."""
        if not self.has_request and not self._unprocessed:
            self.abort()

    def _release(self) -> None:
        self._listener.connections.discard(self.source, self.abort)
        self._budget.withdraw(self._run_step)
        self._lifetime_timer.cancel()
        self._idle_timer.cancel()


def find_anonymous_connection(transport: asyncio.BaseTransport) -> AnonymousConnection | None:
    """Return what a TLS transport was accepted as, or None for a UNIX socket or a loopback port."""
    connection: AnonymousConnection | None = transport.get_extra_info(_EXTRA_INFO_KEY)
    return connection
