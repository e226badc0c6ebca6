"""Compresses rotated logs in the background and decompresses them for readers.

A compressed file keeps its name (log.1, log.2, …). It is recognized by the gzip magic bytes, which never start a plain log.
"""

from __future__ import annotations

import asyncio
import gzip
import os
import shutil
import tempfile
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import structlog

log = structlog.get_logger()
_GZIP_MAGIC = b"\x1f\x8b"
_CHUNK_SIZE = 1 << 20  # bytes
_TIMESTAMP_LENGTH = 35  # bytes; the first timestamp orders the files of a log


def is_compressed(fd: int) -> bool:
    return os.pread(fd, len(_GZIP_MAGIC), 0) == _GZIP_MAGIC


def first_log_timestamp(fd: int) -> bytes:
    if not is_compressed(fd):
        return os.pread(fd, _TIMESTAMP_LENGTH, 0)
    with os.fdopen(os.dup(fd), "rb") as file, gzip.open(file) as plain:
        file.seek(0)
        return plain.read(_TIMESTAMP_LENGTH)


def decompress_to_tempfile(fd: int, directory: Path) -> int:
    """Decompress `fd` into an unlinked file in `directory` and return that file's descriptor. Closes `fd`. Blocking."""
    with os.fdopen(fd, "rb") as file, gzip.open(file) as plain, tempfile.TemporaryFile(dir=directory) as target:
        shutil.copyfileobj(plain, target, _CHUNK_SIZE)
        target.flush()
        os.lseek(target.fileno(), 0, os.SEEK_SET)
        return os.dup(target.fileno())


class LogCompressor:
    """Compresses the rotated files of one log in a thread, one at a time."""

    def __init__(self, directory: Path, list_rotated: Callable[[], Sequence[Path]]) -> None:
        self._list_rotated = list_rotated
        self._temp_path = directory / "compressing"
        self._busy = False
        self._stopped = threading.Event()

    def compress_next(self) -> None:
        """Start compressing the oldest plain file, unless a compression is in progress."""
        candidates = () if self._busy or self._stopped.is_set() else reversed(self._list_rotated())
        for path in candidates:
            with suppress(FileNotFoundError):
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
                if is_compressed(fd) or not os.fstat(fd).st_size:
                    os.close(fd)
                    continue
                self._busy = True
                future = asyncio.get_running_loop().run_in_executor(None, self._compress, fd)
                future.add_done_callback(self._on_compressed)
                return

    def stop(self) -> None:
        self._stopped.set()

    def _compress(self, fd: int) -> int:
        """Compress `fd` into the temporary file. Return the source's inode, or 0 if stopped."""
        with os.fdopen(fd, "rb") as source, gzip.open(self._temp_path, "wb", compresslevel=6) as target:
            while chunk := source.read(_CHUNK_SIZE):
                if self._stopped.is_set():
                    return 0
                target.write(chunk)
            return os.fstat(source.fileno()).st_ino

    def _on_compressed(self, future: asyncio.Future[int]) -> None:
        """Replace the plain file with the compressed one. Rotation may have renamed the plain file, so look it up by inode."""
        self._busy = False
        try:
            inode = future.result()
            for path in self._list_rotated():
                with suppress(FileNotFoundError):
                    if path.stat().st_ino == inode:
                        self._temp_path.rename(path)
                        self.compress_next()
                        return
            self._temp_path.unlink(missing_ok=True)
        except OSError as error:  # disk full or container removed: keep the plain file
            log.warning("failed to compress rotated log", file=str(self._temp_path.parent), error=str(error))
            self._temp_path.unlink(missing_ok=True)
