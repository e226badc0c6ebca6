"""Copies data between this process's standard streams and a hijacked connection.

A single thread runs one poll loop. A slow daemon pauses the reading of input, and neither direction can block the other.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable
from io import FileIO

from cli.api.connection import READ_SIZE, DaemonConnection
from cli.api.errors import ConnectError
from cli.api.socket_bridge import bridge_descriptor
from cli.terminal.frames import StdioFrameDecoder, write_all, write_frame_to_stdio
from cli.terminal.readiness import wait_until_ready

_DECODE_SIZE = 64 * 1024  # malloc returns larger copies to the kernel each time, which costs page faults

_Errors = tuple[type[OSError], ...]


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
        self._outgoing = memoryview(b"")
        # Reused, because allocating buffers of this size costs more than copying the data.
        self._input_buffer = memoryview(bytearray(READ_SIZE))
        self._output_buffer = memoryview(bytearray(READ_SIZE))
        self._is_outgoing_encrypted = False

        self._would_block_errors: _Errors = (BlockingIOError,)
        self._eof_errors: _Errors = ()  # TLS raises them instead of returning EOF once both sides have closed
        if _is_tls(self._sock):
            import ssl  # importing it is slow

            self._would_block_errors += (ssl.SSLWantReadError, ssl.SSLWantWriteError)
            self._eof_errors = (ssl.SSLZeroReturnError, ssl.SSLEOFError)
        self._send_closed_errors: _Errors = (BrokenPipeError, ConnectionResetError, *self._eof_errors)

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
        size: int | None
        try:
            if isinstance(self._stdin, socket.socket):
                size = self._stdin.recv_into(self._input_buffer)
            else:
                size = FileIO(self._stdin, closefd=False).readinto(self._input_buffer)
        except OSError:
            size = 0
        if size is None:  # a non-blocking input has no data after all
            return
        if not size:
            self._stdin = None
            self._shutdown_write()
            return
        self._outgoing = self._input_buffer[:size]
        if self._on_input is not None:
            self._on_input(bytes(self._outgoing))

    def _send(self) -> None:
        try:
            while self._outgoing:  # TLS sends only one record per call
                is_raw = self._is_outgoing_encrypted
                sent = os.write(self._sock.fileno(), self._outgoing) if is_raw else self._sock.send(self._outgoing)
                self._outgoing = self._outgoing[sent:]
        except self._would_block_errors:
            return
        except self._send_closed_errors:
            # The container no longer accepts input, but its remaining output must still be shown.
            self._outgoing = memoryview(b"")
            self._stdin = None

    def _shutdown_write(self) -> None:
        try:
            if _is_tls(self._sock):
                from cli.api.tls_half_close import encrypt_close_notify

                self._outgoing = memoryview(encrypt_close_notify(self._sock))
                self._is_outgoing_encrypted = True
            else:
                self._sock.shutdown(socket.SHUT_WR)
        except OSError:
            return  # the daemon has already closed the connection

    def _receive(self) -> bool:
        """Write the output that has arrived, up to one buffer. Return False at the end of the stream."""
        size = 0
        try:
            while size < READ_SIZE:  # TLS returns only one record per call
                received = self._sock.recv_into(self._output_buffer[size:])
                if not received:
                    return False
                size += received
        except self._would_block_errors:
            pass
        except self._eof_errors:
            return False
        finally:
            output = self._output_buffer[:size]
            for start in range(0, size, _DECODE_SIZE):
                self._write_output(bytes(output[start : start + _DECODE_SIZE]))
        return True

    def _write_output(self, data: bytes) -> None:
        if self._decoder is not None:
            for stream, payload in self._decoder.feed(data):
                write_frame_to_stdio(stream, payload)
        elif isinstance(self._stdout, int):
            write_all(self._stdout, data)
        else:
            self._stdout.sendall(data)


def _is_tls(sock: object) -> bool:
    return hasattr(sock, "unwrap")


def _has_buffered_tls_data(sock: object) -> bool:
    """Return whether TLS has buffered decrypted bytes, which poll cannot see."""
    pending = getattr(sock, "pending", None)
    return pending is not None and pending() > 0
