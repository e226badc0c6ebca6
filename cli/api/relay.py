"""Multiplexes streams over one SSH session. Both ends run this module: the client sends its source to the server's Python.

The protocol therefore needs no version, and works before Shoal is installed. Use only the standard library of Python 3.9.

The server prints READY_MARKER, and then both ends exchange frames. Each direction of a stream ends separately. A sender has at most
WINDOW_SIZE bytes outstanding per stream, so the thread that reads frames never waits for a stream's consumer.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import IntEnum
from io import BufferedIOBase
from queue import SimpleQueue
from threading import Event, Lock, Thread

READY_MARKER = b"shoal-relay-ready\n"
WINDOW_SIZE = 2 << 20  # bytes, as for an OpenSSH session
COMMAND_NOT_FOUND_EXIT_CODE = 127
_CREDIT_SIZE = WINDOW_SIZE // 8
_READ_SIZE = 64 * 1024
_HEADER = struct.Struct("!IBI")  # stream ID, frame type, payload size


class FrameType(IntEnum):
    OPEN = 1  # from the client: [command, socket path] as JSON
    DATA = 2
    CREDIT = 3  # the receiver has delivered another _CREDIT_SIZE bytes
    END = 4  # no more DATA follows; from the server: [exit code, error output] as JSON
    REFUSE = 5  # the receiver's consumer has stopped reading
    CLOSE = 6  # from the client: abort both directions


class FrameChannel:
    """Exchanges frames. Any thread can send."""

    def __init__(self, reader: BufferedIOBase, write: Callable[[bytes], None]) -> None:
        self._reader = reader
        self._write = write
        self._write_lock = Lock()

    def send(self, stream_id: int, kind: FrameType, payload: bytes = b"") -> None:
        with self._write_lock, suppress(OSError):  # `receive` notices a lost connection
            self._write(_HEADER.pack(stream_id, kind, len(payload)) + payload)

    def receive(self) -> Iterator[tuple[int, FrameType, bytes]]:
        """Yield frames until the connection is lost or carries anything else."""
        with suppress(OSError, ValueError, struct.error):
            while True:
                stream_id, number, size = _HEADER.unpack(self._reader.read(_HEADER.size))
                kind = FrameType(number)
                payload = self._reader.read(size)
                if len(payload) < size:
                    return
                yield stream_id, kind, payload


class MultiplexedStream:
    """Implements flow control for one end of a stream. `send_from` and `deliver_to` each need a thread."""

    def __init__(self, channel: FrameChannel, stream_id: int) -> None:
        self._channel = channel
        self._id = stream_id
        self._received: SimpleQueue[bytes] = SimpleQueue()  # bounded by the window; b"" marks the end
        self._credits: SimpleQueue[int] = SimpleQueue()
        self.is_refused = False
        self.end_payload = b""
        self.ended = Event()
        self.closed = Event()

    def send(self, kind: FrameType, payload: bytes = b"") -> None:
        self._channel.send(self._id, kind, payload)

    def handle_frame(self, kind: FrameType, payload: bytes = b"") -> None:
        if kind is FrameType.DATA:
            self._received.put(payload)
        elif kind is FrameType.CREDIT:
            self._credits.put(_CREDIT_SIZE)
        elif kind is FrameType.END and not self.ended.is_set():
            self.end_payload = payload
            self.ended.set()
            self._received.put(b"")
        elif kind is FrameType.REFUSE:
            self.is_refused = True
            self._credits.put(0)
        elif kind is FrameType.CLOSE:
            self.closed.set()
            self.handle_frame(FrameType.REFUSE)
            self.handle_frame(FrameType.END)

    def send_from(self, read: Callable[[int], bytes]) -> None:
        """Send data until it ends. Refused data is discarded, so that its producer never blocks."""
        window = WINDOW_SIZE
        with suppress(OSError):
            while not self.closed.is_set() and (data := read(_READ_SIZE)):
                while window < len(data) and not self.is_refused:
                    window += self._credits.get()
                if not self.is_refused:
                    window -= len(data)
                    self.send(FrameType.DATA, data)

    def deliver_to(self, write: Callable[[bytes], None], end: Callable[[], None]) -> None:
        """Write the received data, and then call `end`."""
        delivered = 0
        try:
            while data := self._received.get():
                write(data)
                delivered += len(data)
                if delivered >= _CREDIT_SIZE:
                    delivered -= _CREDIT_SIZE
                    self.send(FrameType.CREDIT)
        except OSError:
            self.send(FrameType.REFUSE)
        with suppress(OSError):
            end()

    def relay_socket(self, sock: socket.socket) -> None:
        """Relay both directions until the stream is closed, and then close the socket."""

        def send() -> None:
            self.send_from(sock.recv)
            self.send(FrameType.END)

        with sock:
            sender = start_daemon_thread(send)
            receiver = start_daemon_thread(self.deliver_to, sock.sendall, lambda: sock.shutdown(socket.SHUT_WR))
            self.closed.wait()

            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
            sender.join()
            receiver.join()


def start_daemon_thread(function: Callable[..., object], *arguments: object) -> Thread:
    thread = Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _serve() -> None:
    """Serve streams until the client disconnects. As under sshd, running commands then lose their pipes but get no signal."""
    assert isinstance(sys.stdin.buffer, BufferedIOBase)
    channel = FrameChannel(sys.stdin.buffer, lambda data: _write_fully(1, data))
    streams: dict[int, MultiplexedStream] = {}
    _write_fully(1, READY_MARKER)

    for stream_id, kind, payload in channel.receive():
        if kind is FrameType.OPEN:
            streams[stream_id] = MultiplexedStream(channel, stream_id)
            start_daemon_thread(_serve_stream, streams[stream_id], *json.loads(payload))
        elif kind is FrameType.CLOSE:
            streams.pop(stream_id).handle_frame(kind)
        else:
            streams[stream_id].handle_frame(kind, payload)
    os._exit(0)


def _serve_stream(stream: MultiplexedStream, command: list[str], socket_path: str) -> None:
    if sock := _connect_directly(socket_path):
        stream.relay_socket(sock)
        return

    try:
        result = _run_command(stream, command)
    except (OSError, ValueError) as error:
        exit_code = COMMAND_NOT_FOUND_EXIT_CODE if isinstance(error, FileNotFoundError) else 1
        result = exit_code, f"{command[0]}: {getattr(error, 'strerror', error)}"
        stream.send(FrameType.REFUSE)
    stream.send(FrameType.END, json.dumps(result).encode())


def _connect_directly(path: str) -> socket.socket | None:
    """Connect to the daemon. Return None to leave that to the command, which explains failures and honors the variables."""
    if sys.platform == "win32":
        return None
    if not path or os.environ.get("SHOAL_HOST") or os.environ.get("DOCKER_HOST"):
        return None
    with suppress(OSError), socket.socket(socket.AF_UNIX) as sock:
        sock.connect(path)
        return sock.dup()
    return None


def _run_command(stream: MultiplexedStream, command: list[str]) -> tuple[int, str]:
    """Return the exit code and the error output."""
    process = subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    input_descriptor = process.stdin.fileno()
    start_daemon_thread(stream.deliver_to, lambda data: _write_fully(input_descriptor, data), process.stdin.close)

    error_lines: list[bytes] = []
    with process.stderr:
        collector = start_daemon_thread(error_lines.extend, process.stderr)
        with process.stdout:
            stream.send_from(process.stdout.read)
        collector.join()
    return process.wait(), b"".join(error_lines).decode(errors="replace").strip()


def _write_fully(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


if __name__ == "__main__":
    _serve()
