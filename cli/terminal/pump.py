"""Copies data between this process's standard streams and a hijacked connection.

A single thread runs one poll loop. A slow daemon pauses the reading of input, and neither direction can block the other.
"""

from __future__ import annotations

import os
import socket
import ssl
import sys
from collections.abc import Callable

from cli.api.connection import DaemonConnection
from cli.api.errors import ConnectError
from cli.api.socket_bridge import bridge_descriptor
from cli.terminal.frames import StdioFrameDecoder, write_all, write_frame_to_stdio
from cli.terminal.readiness import wait_until_ready

_READ_SIZE = 64 * 1024
_WOULD_BLOCK_ERRORS = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_TLS_CLOSED_ERRORS = (ssl.SSLZeroReturnError, ssl.SSLEOFError)  # raised instead of EOF once both sides have closed
_SEND_CLOSED_ERRORS = (BrokenPipeError, ConnectionResetError, *_TLS_CLOSED_ERRORS)


class AttachStreamPump:
    """Relays one attached session. `stdin` is a file descriptor, a socket, or None for no input. `on_input` receives the data read.

    Output that is not multiplexed goes to `stdout`.
    """

    def __init__(
        self,
        connection: DaemonConnection,
        *,
        stdin: int | socket.socket | None = None,
        stdout: int | socket.socket = 1,
        multiplexed: bool = False,
        on_input: Callable[[bytes], None] | None = None,
    ) -> None:
        self._connection = connection
        self._sock = connection.sock
        self._stdin = stdin
        self._stdin_bridge: socket.socket | None = None
        self._stdout = stdout
        self._decoder = StdioFrameDecoder() if multiplexed else None
        self._on_input = on_input
        self._outgoing = b""
        self._is_outgoing_encrypted = False

    def run(self) -> None:
        """Relay data until the daemon closes the stream. Raises ConnectError if the connection is lost.

        Raises BrokenPipeError if the reader of the output has exited.
        """
        self._sock.setblocking(False)
        if sys.platform == "win32" and isinstance(self._stdin, int):
            self._stdin = self._stdin_bridge = bridge_descriptor(self._stdin)
        try:
            while self._run_once():
                pass
            self._connection.check_end_of_stream()
        except (ConnectionError, TimeoutError) as error:
            if isinstance(error, BrokenPipeError) and isinstance(self._stdout, int):
                raise  # `_send` handles the daemon's end, so this is the output
            raise ConnectError(f"lost connection to the daemon: {error.strerror or error}") from None
        finally:
            self._connection.close()
            if self._stdin_bridge is not None:
                self._stdin_bridge.close()

    def _run_once(self) -> bool:
        """Wait for I/O and handle it. Return False at the end of the stream."""
        if _has_buffered_tls_data(self._sock):  # poll does not see it
            return self._receive()

        daemon = self._sock.fileno()
        inputs = []
        if self._stdin is not None and not self._outgoing:
            inputs = [self._stdin if isinstance(self._stdin, int) else self._stdin.fileno()]
        readable, writable = wait_until_ready([daemon, *inputs], [daemon] if self._outgoing else [])
        if inputs and inputs[0] in readable:
            self._read_input()
        if writable:
            self._send()
        return daemon not in readable or self._receive()

    def _read_input(self) -> None:
        assert self._stdin is not None
        try:
            data = os.read(self._stdin, _READ_SIZE) if isinstance(self._stdin, int) else self._stdin.recv(_READ_SIZE)
        except OSError:
            data = b""
        if not data:
            self._stdin = None
            self._shutdown_write()
            return
        if self._on_input is not None:
            self._on_input(data)
        self._outgoing = data

    def _send(self) -> None:
        try:
            is_raw = self._is_outgoing_encrypted
            sent = os.write(self._sock.fileno(), self._outgoing) if is_raw else self._sock.send(self._outgoing)
        except _WOULD_BLOCK_ERRORS:
            return
        except _SEND_CLOSED_ERRORS:
            # The container no longer accepts input, but its remaining output must still be shown.
            self._outgoing, self._stdin = b"", None
            return
        self._outgoing = self._outgoing[sent:]

    def _shutdown_write(self) -> None:
        try:
            if hasattr(self._sock, "unwrap"):
                from cli.api.tls_half_close import encrypt_close_notify

                self._outgoing, self._is_outgoing_encrypted = encrypt_close_notify(self._sock), True
            else:
                self._sock.shutdown(socket.SHUT_WR)
        except OSError:
            return  # the daemon has already closed the connection

    def _receive(self) -> bool:
        try:
            data = self._sock.recv(_READ_SIZE)
        except _WOULD_BLOCK_ERRORS:
            return True
        except _TLS_CLOSED_ERRORS:
            return False
        if data:
            self._write_output(data)
        return bool(data)

    def _write_output(self, data: bytes) -> None:
        if self._decoder is not None:
            for stream, payload in self._decoder.feed(data):
                write_frame_to_stdio(stream, payload)
        elif isinstance(self._stdout, int):
            write_all(self._stdout, data)
        else:
            self._stdout.sendall(data)


def _has_buffered_tls_data(sock: object) -> bool:
    """Return whether TLS has buffered decrypted bytes, which poll cannot see."""
    pending = getattr(sock, "pending", None)
    return pending is not None and pending() > 0
