"""Appends lines to a file that another process, such as logrotate, may rename or truncate."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from worker.runtime.base import LogLine


class FileLogDriver:
    """Writes a log file that only root can read.

    A file that would exceed `max_size` bytes is renamed to <path>.1, replacing any existing <path>.1. A `max_size` of 0 means
    unlimited.
    """

    def __init__(self, path: Path, max_size: int = 0) -> None:
        self._path = path
        self._max_size = max_size
        self._fd = -1

    async def open(self) -> None:
        await asyncio.to_thread(self._open)

    async def send(self, lines: Sequence[LogLine]) -> None:
        """Append all of the lines or none."""
        await asyncio.to_thread(self._append, b"".join(line.data for line in lines))

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
        self._fd = -1

    def _open(self) -> None:
        self.close()
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._fd = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def _append(self, data: bytes) -> None:
        if not self._is_current_file():
            self._open()
        end = os.fstat(self._fd).st_size
        if self._max_size and end and end + len(data) > self._max_size:
            self._path.replace(f"{self._path}.1")
            self._open()
            end = 0
        try:
            while data:
                data = data[os.write(self._fd, data) :]
        except OSError:
            with suppress(OSError):
                os.ftruncate(self._fd, end)
            raise

    def _is_current_file(self) -> bool:
        try:
            return self._fd >= 0 and os.path.samestat(os.fstat(self._fd), os.stat(self._path))
        except FileNotFoundError:
            return False
