"""Buffers a container's output for one client, so that a slow client never blocks the container.

Unread data is kept in memory first and then in an unlinked file. A client that falls behind by more than the limit gets an error.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import IO

MAX_MEMORY_BYTES = 4 << 20
MAX_BACKLOG_BYTES = 1 << 30

OutputChunk = tuple[int, bytes]  # stream (1 stdout, 2 stderr), data


class OutputSpoolOverflow(Exception):
    """Reports that the reader has fallen behind by more than the limit."""


class OutputSpool:
    """Queues output for a single reader, spilling to disk. `put` never waits."""

    def __init__(
        self, directory: Path, *, max_memory: int = MAX_MEMORY_BYTES, max_backlog: int = MAX_BACKLOG_BYTES
    ) -> None:
        self._spill_dir = directory
        self._max_memory = max_memory
        self._max_backlog = max_backlog
        self._chunks: deque[OutputChunk] = deque()
        self._memory_size = 0
        self._file: IO[bytes] | None = None
        self._read_offset = 0
        self._write_offset = 0
        self._closed = False
        self._data_available = asyncio.Event()

    def put(self, stream: int, data: bytes) -> None:
        """Append a chunk. Raises OutputSpoolOverflow, or OSError if the disk is full."""
        if self._memory_size + self._write_offset - self._read_offset + len(data) > self._max_backlog:
            raise OutputSpoolOverflow
        # To preserve order, keep writing to the file while it has unread data.
        if self._write_offset > self._read_offset or self._memory_size + len(data) > self._max_memory:
            self._spill_to_file(stream, data)
        else:
            self._chunks.append((stream, data))
            self._memory_size += len(data)
        self._data_available.set()

    def write_eof(self) -> None:
        self._closed = True
        self._data_available.set()

    async def get(self) -> OutputChunk | None:
        """Return the next chunk, or None at the end of the output."""
        while not self._chunks:
            if self._write_offset > self._read_offset:
                self._load_from_file()
            elif self._closed:
                return None
            else:
                self._data_available.clear()
                await self._data_available.wait()
        chunk = self._chunks.popleft()
        self._memory_size -= len(chunk[1])
        return chunk

    def close(self) -> None:
        """Discard the unread data."""
        self._chunks.clear()
        if self._file is not None:
            with suppress(OSError):  # flushing fails on a full disk
                self._file.close()
            self._file = None
            self._read_offset = self._write_offset = 0

    def _spill_to_file(self, stream: int, data: bytes) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=self._spill_dir)  # noqa: SIM115 - lives as long as the spool
        self._file.seek(self._write_offset)
        self._file.write(bytes((stream,)) + len(data).to_bytes(4, "big") + data)
        self._file.flush()  # so that `put` reports a full disk, and not `get`
        self._write_offset = self._file.tell()

    def _load_from_file(self) -> None:
        """Move chunks from the file to memory, up to the memory limit."""
        assert self._file is not None
        self._file.seek(self._read_offset)
        while self._read_offset < self._write_offset and self._memory_size < self._max_memory:
            head = self._file.read(5)
            data = self._file.read(int.from_bytes(head[1:], "big"))
            self._chunks.append((head[0], data))
            self._memory_size += len(data)
            self._read_offset = self._file.tell()
        if self._read_offset == self._write_offset:
            self._file.truncate(0)
            self._read_offset = self._write_offset = 0
