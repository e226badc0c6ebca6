"""Connects to conmon's attach socket, which carries the standard streams of a container or exec.

The socket is SOCK_SEQPACKET. Each incoming packet has a stream byte and up to 8192 bytes of data; outgoing packets are stdin. A
slow reader blocks conmon and the container, so clients must keep reading (see worker/runtime/spool.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import socket
import sys
from pathlib import Path

from common.errors import Conflict
from worker.runtime.pipes import find_stdin_pipe
from worker.runtime.process import wait_readable

MAX_PACKET_PAYLOAD = 8192  # bytes per packet
_MAX_PACKETS_PER_READ = 32
_STDOUT, _STDERR = 2, 3  # conmon's stream numbers


class ConmonAttachSocket:
    """Implements StdioStreams over one connection to conmon."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._next_packet: bytes | None = None  # received, but not yet returned

    @classmethod
    async def connect(cls, path: Path) -> ConmonAttachSocket:
        """Connect to the socket. Raises Conflict if no monitor is listening."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        connection.setblocking(False)
        dir_fd = None
        try:
            # Socket paths are limited to 107 bytes, so connect through the directory's descriptor.
            dir_fd = os.open(path.parent, os.O_PATH)
            await asyncio.get_running_loop().sock_connect(connection, f"/proc/self/fd/{dir_fd}/{path.name}")
        except OSError as error:
            connection.close()
            raise Conflict(f"cannot attach: the process has exited ({error.strerror})") from None
        except BaseException:
            connection.close()
            raise
        finally:
            if dir_fd is not None:
                os.close(dir_fd)
        return cls(connection)

    async def read(self) -> tuple[int, bytes] | None:
        """Return the output of consecutive packets of one stream, as many as have arrived."""
        await asyncio.sleep(0)  # a fast process must not monopolize the event loop
        while self._next_packet is None:
            self._next_packet = self._receive()
            if self._next_packet is None:
                await wait_readable(self._socket.fileno())
        if not self._next_packet:
            return None

        stream = self._next_packet[0]
        payloads: list[memoryview] = []
        while self._next_packet and self._next_packet[0] == stream and len(payloads) < _MAX_PACKETS_PER_READ:
            payloads.append(memoryview(self._next_packet)[1:])
            self._next_packet = self._receive()
        return stream - 1, b"".join(payloads)

    def _receive(self) -> bytes | None:
        """Return the next output packet, None if none has arrived, or b"" at the end of the output."""
        while True:
            try:
                # Linux checks for packets before it checks for a closed peer. If conmon sends its last ones and exits in between,
                # a non-blocking read reports the end too early. No packet can arrive after that, so a second read is reliable.
                packet = self._socket.recv(MAX_PACKET_PAYLOAD + 1) or self._socket.recv(MAX_PACKET_PAYLOAD + 1)
            except BlockingIOError:
                return None
            except ConnectionResetError:  # the monitor exited with unread input; its output still follows
                continue
            except OSError:
                return b""
            if not packet or packet[0] in (_STDOUT, _STDERR):
                return packet

    async def write(self, data: bytes) -> None:
        """Write to stdin, waiting while the process is not reading. Raises ConnectionError if it has exited."""
        loop = asyncio.get_running_loop()
        for start in range(0, len(data), MAX_PACKET_PAYLOAD):
            await loop.sock_sendall(self._socket, data[start : start + MAX_PACKET_PAYLOAD])

    def find_stdin_pipe(self) -> int | None:
        poll = select.poll()
        poll.register(self._socket, 0)
        if poll.poll(0):  # the monitor has exited, so its pid may belong to another process
            return None
        credentials = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        return find_stdin_pipe(int.from_bytes(credentials[:4], sys.byteorder))

    def close_stdin(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self._socket.close()
