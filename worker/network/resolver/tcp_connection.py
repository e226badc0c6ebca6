"""Serves DNS over one TCP connection: length-prefixed queries, handled in order."""

from __future__ import annotations

import socket
from collections.abc import Callable

from worker.network.resolver.loop import READABLE, WRITABLE, EventLoop

IDLE_TIMEOUT = 10.0  # seconds
READ_SIZE = 1 << 16


class DnsTcpConnection:
    """Serves one TCP client. `handle_query` receives each query and a response callback. `cancel` does not call `on_close`."""

    def __init__(
        self,
        loop: EventLoop,
        sock: socket.socket,
        handle_query: Callable[[bytes, Callable[[bytes], None]], None],
        on_close: Callable[[], None],
    ) -> None:
        self._loop, self._socket, self._handle_query, self._on_close = loop, sock, handle_query, on_close
        self._read_buffer, self._write_buffer = b"", b""
        self._query_pending = False
        self._timer = loop.call_later(IDLE_TIMEOUT, self._close)
        loop.watch(sock.fileno(), self._receive)

    def cancel(self) -> None:
        self._timer.cancel()
        self._loop.unwatch(self._socket.fileno())
        self._socket.close()

    def _close(self) -> None:
        if self._socket.fileno() >= 0:
            self.cancel()
            self._on_close()

    def _receive(self) -> None:
        try:
            data = self._socket.recv(READ_SIZE)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._close()
            return
        self._read_buffer += data
        self._dispatch_next()

    def _dispatch_next(self) -> None:
        """Dispatch the next query if it is complete and the previous response has been sent."""
        size = int.from_bytes(self._read_buffer[:2], "big")
        if self._query_pending or self._write_buffer or len(self._read_buffer) < 2 + size or len(self._read_buffer) < 2:
            return
        message, self._read_buffer = self._read_buffer[2 : 2 + size], self._read_buffer[2 + size :]
        self._query_pending = True
        self._handle_query(message, self._reply)

    def _reply(self, response: bytes) -> None:
        if self._socket.fileno() < 0:
            return  # closed in the meantime
        self._query_pending = False
        self._timer.cancel()
        self._timer = self._loop.call_later(IDLE_TIMEOUT, self._close)
        self._write_buffer = len(response).to_bytes(2, "big") + response
        self._send()

    def _send(self) -> None:
        try:
            self._write_buffer = self._write_buffer[self._socket.send(self._write_buffer) :]
        except BlockingIOError:
            pass
        except OSError:
            self._close()
            return
        if self._write_buffer:
            self._loop.watch(self._socket.fileno(), self._send, WRITABLE)
        else:
            self._loop.watch(self._socket.fileno(), self._receive, READABLE)
            self._loop.call_later(0, self._resume)

    def _resume(self) -> None:
        if self._socket.fileno() >= 0:
            self._dispatch_next()
