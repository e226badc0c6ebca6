"""Carries bulk data between the daemon and a child process.

asyncio's pipe transports copy each chunk into a buffer of their own, and out of it again. Here the kernel's buffer is the only one.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import Iterable
from contextlib import suppress

_PIPE_SIZE = 1 << 20  # bytes; at the default size, every 64 KiB costs one event loop iteration


class JobPipe:
    """Owns both ends of a pipe. Pass `child_end` to the child, and close it once the child has started."""

    def __init__(self, *, to_child: bool) -> None:
        read_fd, write_fd = os.pipe()
        reader = open(read_fd, "rb", buffering=0)  # noqa: SIM115 - closed by __exit__
        writer = open(write_fd, "wb", buffering=0)  # noqa: SIM115
        self.child_end = reader if to_child else writer
        self._end = writer if to_child else reader
        self._unread = b""  # what followed the last line

        os.set_blocking(self._end.fileno(), False)
        with suppress(PermissionError):  # an unprivileged user's pipes have a total size limit
            fcntl.fcntl(write_fd, fcntl.F_SETPIPE_SZ, _PIPE_SIZE)

    def __enter__(self) -> JobPipe:
        return self

    def __exit__(self, *_: object) -> None:
        self.child_end.close()
        self.close()

    def close(self) -> None:
        self._end.close()

    async def write(self, parts: Iterable[bytes]) -> None:
        """Write all parts, waiting while the pipe is full. Raises BrokenPipeError if the child has exited."""
        pending = [memoryview(part) for part in parts if part]
        while pending:
            try:
                written = os.writev(self._end.fileno(), pending)
            except BlockingIOError:
                await self._wait_until_ready()
                continue

            while pending and written >= len(pending[0]):
                written -= len(pending.pop(0))
            if written:
                pending[0] = pending[0][written:]

    async def read(self, limit: int) -> bytes:
        """Return at most `limit` bytes as soon as there are any, or b"" at EOF."""
        if self._unread:
            data = self._unread[:limit]
            self._unread = self._unread[limit:]
            return data
        while True:
            try:
                return os.read(self._end.fileno(), limit)
            except BlockingIOError:
                await self._wait_until_ready()

    async def read_exactly(self, size: int) -> bytes:
        """Return `size` bytes, or fewer at EOF."""
        data = b""
        while len(data) < size and (part := await self.read(size - len(data))):
            data += part
        return data

    async def read_line(self, limit: int) -> bytes:
        """Return one line. It lacks its newline at EOF, or if it is longer than `limit`."""
        data = b""
        while b"\n" not in data and (part := await self.read(limit - len(data))):
            data += part
        line, newline, rest = data.partition(b"\n")
        self._unread = rest + self._unread
        return line + newline

    async def _wait_until_ready(self) -> None:
        loop = asyncio.get_running_loop()
        ready = asyncio.Event()
        descriptor = self._end.fileno()
        is_writer = self._end.writable()
        watch = loop.add_writer if is_writer else loop.add_reader
        unwatch = loop.remove_writer if is_writer else loop.remove_reader

        watch(descriptor, ready.set)
        try:
            await ready.wait()
        finally:
            unwatch(descriptor)
