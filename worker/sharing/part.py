"""A blob on its way into its `.part` file: resumed where it broke off, and followed by whoever reads it already."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeVar

import aiohttp

from common.errors import NoSpace, ShoalError
from worker.images.layout import disk_errors
from worker.node.refusal import Refusal

CHUNK = 1 << 18  # bytes that are sent on at a time
_READ = 1 << 20
_STEP = 1 << 20  # bytes that are worth waking the child that follows the file
BROKEN = (aiohttp.ClientError, TimeoutError, ConnectionError)  # how a connection ends that may be another time
Told = Callable[[int], None]
T = TypeVar("T")


class Stream(NamedTuple):
    """A blob's bytes from `start` on, best in large pieces (body.py): each is written by itself.

    `upstream`: from its registry, not from another node.
    """

    start: int
    chunks: AsyncIterator[bytes]
    upstream: bool = False


class Supply(Protocol):
    """Where one blob comes from."""

    def open(self, offset: int) -> AbstractAsyncContextManager[Stream]:
        """Its bytes from `offset`, or somewhat before it, on. Raises one of BROKEN, Refusal, ShoalError."""

    async def failed(self, error: Exception, *, progressed: bool) -> bool:
        """The stream broke. Return once another try may help, True where no other node may wait for this one meanwhile; else
        raise."""


class Part:
    """`done` of `size` bytes are in the file at `path`. Nothing of it is verified: who follows it does that.

    `public`: anybody in the cluster may have it. `leads`: it comes from the upstream now, and from here to other nodes. `sought`:
    its fetching has begun.
    """

    def __init__(self, path: Path, digest: str, size: int, *, public: bool = False) -> None:
        self.path = path
        self.digest = digest
        self.size = size
        self.public = public
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self.done = os.fstat(self._file).st_size
        if self.done > size:
            os.ftruncate(self._file, 0)
            self.done = 0
        self.resumed = self.done > 0
        self.leads = self.sought = False
        self._life = 0  # another one after each restart: who follows must begin anew, too
        self._grown = asyncio.Event()
        self._latest = b""  # what was written last: who keeps up needs neither a thread nor a copy to read it

    def close(self) -> None:
        """Who follows it goes on to its end where all is there."""
        os.close(self._file)
        if self.done < self.size:
            self.disown()

    def restart(self) -> None:
        """Forget what is there: it was not the right thing."""
        os.ftruncate(self._file, 0)
        self.done, self.resumed, self._latest = 0, False, b""
        self.disown()

    def disown(self) -> None:
        """End all that `follow` it: they are to look elsewhere."""
        self._life += 1
        self._grown.set()

    async def announcements(self) -> AsyncIterator[bytes]:
        """How much there is, a line now and then, until all is there: for the child that follows the file."""
        told = -1
        while told < self.size:
            if self.done >= min(told + (_STEP if told > 0 else 1), self.size):
                told = self.done
                yield b"%d\n" % told
            else:
                await self._growth()

    async def follow(self, start: int) -> AsyncGenerator[bytes, None]:
        """The bytes from `start` on, as they come. Raises ConnectionAbortedError where they come no more."""
        file, life, position = os.dup(self._file), self._life, start
        try:
            while position < self.size:
                if life != self._life:
                    raise ConnectionAbortedError(f"blob {self.digest} does not arrive here")
                if position >= self.done:
                    await self._growth()
                    continue
                data = self._latest
                if position != self.done - len(data):
                    data = await to_its_end(os.pread, file, min(_READ, self.done - position), position)
                position += len(data)
                yield data
        finally:
            os.close(file)

    async def is_right(self) -> bool:
        """Whether the bytes are those that the digest names."""
        return await to_its_end(_digest, self._file) == self.digest

    async def _growth(self) -> None:
        self._grown.clear()
        await self._grown.wait()

    async def fetch(self, supply: Supply, told: Told = lambda done: None) -> None:
        """Get what is missing. Raises what the supply raises in the end, and NoSpace."""
        self.sought = True
        while self.done < self.size:
            before = self.done
            try:
                async with supply.open(self.done) as stream:
                    self.leads = stream.upstream
                    if stream.start > self.done:
                        raise aiohttp.ClientPayloadError("the answer leaves a gap in the blob")
                    await self._write_all(stream.chunks, self.done - stream.start, told)
                if self.done < self.size:
                    raise aiohttp.ClientPayloadError("the answer is shorter than the blob")
            except NoSpace:
                raise
            except (Refusal, ShoalError, *BROKEN) as error:
                self.leads = False
                if self.done >= self.size:
                    return
                if await supply.failed(error, progressed=self.done > before):
                    self.disown()

    async def _write_all(self, chunks: AsyncIterator[bytes], skip: int, told: Told) -> None:
        """Without its first `skip` bytes."""
        async for chunk in chunks:
            dropped = min(skip, len(chunk))
            skip -= dropped
            await self._write(chunk[dropped:], told)
            if self.done >= self.size:
                return

    async def _write(self, data: bytes, told: Told) -> None:
        data = data[: self.size - self.done]
        if not data:
            return
        with disk_errors("the image"):
            await to_its_end(_write_at, self._file, data, self.done)
        self.done, self._latest = self.done + len(data), data
        self._grown.set()
        told(self.done)


async def to_its_end(work: Callable[..., T], *arguments: Any) -> T:
    """Run it in a thread, and wait for it even when cancelled: it works on a descriptor, whose number may be another file's
    after it was closed."""
    running = asyncio.get_running_loop().run_in_executor(None, work, *arguments)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        raise


def _digest(file: int) -> str:
    found, position = hashlib.sha256(), 0
    while data := os.pread(file, _READ, position):
        found.update(data)
        position += len(data)
    return "sha256:" + found.hexdigest()


def _write_at(file: int, data: bytes, offset: int) -> None:
    view = memoryview(data)
    while view:
        written = os.pwrite(file, view, offset)
        view, offset = view[written:], offset + written
