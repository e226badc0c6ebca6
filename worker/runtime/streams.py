"""Connects to conmon's attach socket, which carries the standard streams of a container or exec.

The socket is SOCK_SEQPACKET. Each incoming packet has a stream byte and up to 8192 bytes of data; outgoing packets are stdin. A
slow reader blocks conmon and the container, so clients must keep reading (see worker/runtime/spool.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from pathlib import Path

from common.errors import Conflict

MAX_PACKET_PAYLOAD = 8192  # bytes per packet
_STDOUT, _STDERR = 2, 3  # conmon's stream numbers


class ConmonAttachSocket:
    """Implements StdioStreams over one connection to conmon."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection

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
        while True:
            try:
                record = await self._receive()
            except ConnectionResetError:  # the monitor exited with unread input; its output still follows
                continue
            except OSError:
                return None
            if not record:
                return None
            if record[0] in (_STDOUT, _STDERR):
                return record[0] - 1, record[1:]

    async def _receive(self) -> bytes:
        """Return the next packet, or b"" at the end of the output."""
        loop = asyncio.get_running_loop()
        if record := await loop.sock_recv(self._socket, MAX_PACKET_PAYLOAD + 1):
            return record

        # Linux checks for packets before it checks for a closed peer. If conmon sends its last ones and exits in between, a
        # non-blocking read reports the end too early. No packet can arrive after that, so a second read is reliable.
        return await loop.sock_recv(self._socket, MAX_PACKET_PAYLOAD + 1)

    async def write(self, data: bytes) -> None:
        """Write to stdin, waiting while the process is not reading. Raises ConnectionError if it has exited."""
        loop = asyncio.get_running_loop()
        for start in range(0, len(data), MAX_PACKET_PAYLOAD):
            await loop.sock_sendall(self._socket, data[start : start + MAX_PACKET_PAYLOAD])

    def close_stdin(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self._socket.close()
