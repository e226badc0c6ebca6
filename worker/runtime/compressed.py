"""Rotated logs that are compressed: making them in the background, reading them.

A compressed file keeps the name of the plain one (log.1, log.2, …) and is known by gzip's first bytes, which no log begins with.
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
_TIMESTAMP_LENGTH = 35  # bytes of a record's time, by which the beginnings of a log's files are in order


def is_compressed(fd: int) -> bool:
    return os.pread(fd, len(_GZIP_MAGIC), 0) == _GZIP_MAGIC


def first_timestamp(fd: int) -> bytes:
    """The time of a log file's first record, compressed or not."""
    if not is_compressed(fd):
        return os.pread(fd, _TIMESTAMP_LENGTH, 0)
    with os.fdopen(os.dup(fd), "rb") as file, gzip.open(file) as plain:
        file.seek(0)
        return plain.read(_TIMESTAMP_LENGTH)


def decompress_to_tempfile(fd: int, folder: Path) -> int:
    """A descriptor of the plain text, in a nameless file on the disk of `folder`. Blocking. `fd` is closed."""
    with os.fdopen(fd, "rb") as file, gzip.open(file) as plain, tempfile.TemporaryFile(dir=folder) as target:
        shutil.copyfileobj(plain, target, _CHUNK_SIZE)
        target.flush()
        os.lseek(target.fileno(), 0, os.SEEK_SET)
        return os.dup(target.fileno())


class LogCompressor:
    """Compresses one log's rotated files, one after the other, in a thread."""

    def __init__(self, folder: Path, files: Callable[[], Sequence[Path]]) -> None:
        self._list_rotated = files
        self._temp_path = folder / "compressing"
        self._busy = False
        self._stopped = threading.Event()

    def compress_next(self) -> None:
        """Begin with the next plain file, unless one is being compressed."""
        waiting = () if self._busy or self._stopped.is_set() else reversed(self._list_rotated())
        for path in waiting:
            with suppress(FileNotFoundError):
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
                if is_compressed(fd) or not os.fstat(fd).st_size:
                    os.close(fd)
                    continue
                self._busy = True
                work = asyncio.get_running_loop().run_in_executor(None, self._compress, fd)
                work.add_done_callback(self._on_compressed)
                return

    def stop(self) -> None:
        self._stopped.set()

    def _compress(self, fd: int) -> int:
        """The inode of the plain file; 0 where it was given up."""
        with os.fdopen(fd, "rb") as source, gzip.open(self._temp_path, "wb", compresslevel=6) as target:
            while chunk := source.read(_CHUNK_SIZE):
                if self._stopped.is_set():
                    return 0
                target.write(chunk)
            return os.fstat(source.fileno()).st_ino

    def _on_compressed(self, work: asyncio.Future[int]) -> None:
        """Put the compressed file in the plain one's place: its name may have changed meanwhile."""
        self._busy = False
        try:
            inode = work.result()
            for path in self._list_rotated():
                with suppress(FileNotFoundError):
                    if path.stat().st_ino == inode:
                        self._temp_path.rename(path)
                        self.compress_next()
                        return
            self._temp_path.unlink(missing_ok=True)
        except OSError as error:  # a full disk, or the container is gone: the plain file stays
            log.warning("a rotated log stays uncompressed", file=str(self._temp_path.parent), error=str(error))
            self._temp_path.unlink(missing_ok=True)
