"""A queue between a container's output and a client: it takes everything at once, so that no client can hold the container up.

What the client has not fetched is kept in memory up to a size, then in an unlinked file up to a limit; beyond the limit the
client is dropped.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections import deque
from pathlib import Path
from typing import IO

MAX_MEMORY_BYTES = 4 << 20  # bytes kept in memory
MAX_BACKLOG_BYTES = 1 << 30  # bytes a client may lag behind

OutputChunk = tuple[int, bytes]  # stream (1 stdout, 2 stderr), data


class SpoolOverflow(Exception):
    """The reader lags behind by more than the limit."""


class Spool:
    """Bounded, unlike its name in memory only: `put` never waits. One reader."""

    def __init__(self, folder: Path, *, memory: int = MAX_MEMORY_BYTES, limit: int = MAX_BACKLOG_BYTES) -> None:
        self._spill_dir = folder
        self._max_memory = memory
        self._max_backlog = limit
        self._chunks: deque[OutputChunk] = deque()
        self._memory_size = 0
        self._file: IO[bytes] | None = None
        self._read_offset = 0
        self._write_offset = 0
        self._closed = False
        self._data_available = asyncio.Event()

    def put(self, stream: int, data: bytes) -> None:
        """Raises Overflow."""
        if self._memory_size + self._write_offset - self._read_offset + len(data) > self._max_backlog:
            raise SpoolOverflow
        # Once something is in the file, all that follows goes there too: order is kept.
        if self._write_offset > self._read_offset or self._memory_size + len(data) > self._max_memory:
            self._spill_to_file(stream, data)
        else:
            self._chunks.append((stream, data))
            self._memory_size += len(data)
        self._data_available.set()

    def write_eof(self) -> None:
        """No more will be put."""
        self._closed = True
        self._data_available.set()

    async def get(self) -> OutputChunk | None:
        """The next piece, None at the end."""
        while not self._chunks:
            if self._write_offset > self._read_offset:
                self._load_from_file()
            elif self._closed:
                return None
            else:
                self._data_available.clear()
                await self._data_available.wait()
        piece = self._chunks.popleft()
        self._memory_size -= len(piece[1])
        return piece

    def close(self) -> None:
        """Forget what is left."""
        self._chunks.clear()
        if self._file is not None:
            self._file.close()
            self._file = None
            self._read_offset = self._write_offset = 0

    def _spill_to_file(self, stream: int, data: bytes) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=self._spill_dir)  # noqa: SIM115 - lives as long as the spool
        self._file.seek(self._write_offset)
        self._file.write(bytes((stream,)) + len(data).to_bytes(4, "big") + data)
        self._write_offset = self._file.tell()

    def _load_from_file(self) -> None:
        """Move pieces from the file to memory, up to its size there."""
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
