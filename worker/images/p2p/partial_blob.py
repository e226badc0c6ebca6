"""Downloads a blob into a partial file, with support for resuming and for concurrent readers."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NamedTuple, Protocol

import aiohttp

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import NoSpace, ShoalError
from worker.host.registry_errors import RegistryError
from worker.images.layout import translate_disk_full

SEND_CHUNK_SIZE = 1 << 18  # bytes per write when forwarding a blob
_READ_SIZE = 1 << 20
_SIZE_UPDATE_STEP = 1 << 20  # bytes of progress before the extracting child is woken
# worth retrying
CONNECTION_ERRORS = (
    aiohttp.ClientError,
    TimeoutError,
    ConnectionError,
)
ProgressCallback = Callable[[int], None]


class BlobStream(NamedTuple):
    """Holds a blob's bytes from offset `start`.

    Chunks should be large (worker/images/p2p/body.py), because each is a separate write.

    `upstream` is set if they come from the registry rather than a peer.
    """

    start: int
    chunks: AsyncIterator[bytes]
    upstream: bool = False


class BlobSource(Protocol):
    """Supplies the bytes of one blob."""

    def open(self, offset: int) -> AbstractAsyncContextManager[BlobStream]:
        """Open a stream that starts at or before `offset`. Raises CONNECTION_ERRORS, RegistryError and ShoalError."""

    async def handle_failure(self, error: Exception, *, progressed: bool) -> bool:
        """Handle a failed stream. Return to retry, or raise to give up.

        Return True if peers must stop waiting for this node's download.
        """


class PartialBlob:
    """Represents a download with `bytes_done` of `size` bytes in the file `path`. Readers must verify the data themselves.

    `public` lets any node in the cluster fetch it. `from_upstream` is set while this node downloads it from the registry and
    seeds it to peers. `started` is set by fetch(). If `scope` is set, all data comes from that repository.
    """

    def __init__(self, path: Path, digest: str, size: int, *, public: bool = False, scope: str = "") -> None:
        self.path = path
        self.digest = digest
        self.size = size
        self.public = public
        self.scope = scope
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self.bytes_done = os.fstat(self._file).st_size
        if self.bytes_done > size:
            os.ftruncate(self._file, 0)
            self.bytes_done = 0
        self.resumed = self.bytes_done > 0
        self.from_upstream = self.started = False
        self._generation = 0  # incremented to abort current readers
        self._changed = asyncio.Event()
        self._last_chunk = b""  # last chunk written; saves up-to-date readers a disk read

    def close(self) -> None:
        """Close the file. Readers continue to the end if the download is complete, and are aborted otherwise."""
        os.close(self._file)
        if self.bytes_done < self.size:
            self.abort_readers()

    def discard_corrupt_data(self) -> None:
        """Discard the downloaded data because it was corrupt."""
        os.ftruncate(self._file, 0)
        self.bytes_done, self.resumed, self._last_chunk = 0, False, b""
        self.abort_readers()

    def abort_readers(self) -> None:
        """Abort all current readers, so that they find another source."""
        self._generation += 1
        self._changed.set()

    async def size_updates(self) -> AsyncIterator[bytes]:
        """Yield lines with the byte count so far until the download is complete, for the child process that extracts the file."""
        reported = -1
        while reported < self.size:
            if self.bytes_done >= min(reported + (_SIZE_UPDATE_STEP if reported > 0 else 1), self.size):
                reported = self.bytes_done
                yield b"%d\n" % reported
            else:
                await self._wait_for_change()

    async def read_from(self, start: int) -> AsyncGenerator[bytes, None]:
        """Yield the bytes from `start` as they arrive. Raises ConnectionAbortedError if the download is abandoned."""
        file, generation, position = os.dup(self._file), self._generation, start
        try:
            while position < self.size:
                if generation != self._generation:
                    raise ConnectionAbortedError(f"download of blob {self.digest} was aborted")
                if position >= self.bytes_done:
                    await self._wait_for_change()
                    continue
                data = self._last_chunk
                if position != self.bytes_done - len(data):
                    data = await run_in_thread_shielded(
                        os.pread, file, min(_READ_SIZE, self.bytes_done - position), position
                    )
                position += len(data)
                yield data
        finally:
            os.close(file)

    async def matches_digest(self) -> bool:
        return await run_in_thread_shielded(_file_digest, self._file) == self.digest

    async def _wait_for_change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    async def fetch(self, source: BlobSource, on_progress: ProgressCallback = lambda done: None) -> None:
        """Download the remaining bytes, calling `on_progress` with the running total. Raises the source's final error, or NoSpace."""
        self.started = True
        while self.bytes_done < self.size:
            before = self.bytes_done
            try:
                async with source.open(self.bytes_done) as stream:
                    self.from_upstream = stream.upstream
                    if stream.start > self.bytes_done:
                        raise aiohttp.ClientPayloadError("response starts after the requested offset")
                    await self._write_all(stream.chunks, self.bytes_done - stream.start, on_progress)
                if self.bytes_done < self.size:
                    raise aiohttp.ClientPayloadError("response ended before the end of the blob")
            except NoSpace:
                raise
            except (RegistryError, ShoalError, *CONNECTION_ERRORS) as error:
                self.from_upstream = False
                if self.bytes_done >= self.size:
                    return
                if await source.handle_failure(error, progressed=self.bytes_done > before):
                    self.abort_readers()

    async def _write_all(self, chunks: AsyncIterator[bytes], skip: int, on_progress: ProgressCallback) -> None:
        """Write the chunks, dropping the first `skip` bytes."""
        async for chunk in chunks:
            dropped = min(skip, len(chunk))
            skip -= dropped
            await self._write(chunk[dropped:], on_progress)
            if self.bytes_done >= self.size:
                return

    async def _write(self, data: bytes, on_progress: ProgressCallback) -> None:
        data = data[: self.size - self.bytes_done]
        if not data:
            return
        with translate_disk_full("the image"):
            await run_in_thread_shielded(_write_at, self._file, data, self.bytes_done)
        self.bytes_done, self._last_chunk = self.bytes_done + len(data), data
        self._changed.set()
        on_progress(self.bytes_done)


def _file_digest(file: int) -> str:
    digest, position = hashlib.sha256(), 0
    while data := os.pread(file, _READ_SIZE, position):
        digest.update(data)
        position += len(data)
    return "sha256:" + digest.hexdigest()


def _write_at(file: int, data: bytes, offset: int) -> None:
    view = memoryview(data)
    while view:
        written = os.pwrite(file, view, offset)
        view, offset = view[written:], offset + written
