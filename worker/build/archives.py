"""Archives as contexts, known by the digests of their bytes: the files of one that came before need not be hashed again.

A small one is not even unpacked unless a step needs its files. Unpacking and hashing in another process, and removing the files, would be
a third of a build from the cache.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from common.listing import encode_record
from worker.build.base import BuildContext
from worker.build.contexts import prepend_bytes, receive_context
from worker.build.helpers import HelperPool

_MAX_BUFFERED_SIZE = 1 << 20  # bytes that are held in memory
_MAX_CACHED, _MAX_CACHED_LENGTH = 200, 16 << 10  # archives, and characters of their Dockerfiles


class ArchiveContexts:
    def __init__(self) -> None:
        self._dockerfiles: dict[str, str] = {}  # by identity, the longest unused first

    async def receive(
        self, body: AsyncIterator[bytes], folder: Path, name: str, helpers: HelperPool, room: int
    ) -> tuple[str, BuildContext]:
        """The text of the Dockerfile `name`, and the context in the empty `folder`. Raises InvalidArgument."""
        start, digest = bytearray(), hashlib.sha256(encode_record(name.encode(errors="surrogatepass")))
        body = _tee_chunks(body, digest.update)
        async for chunk in body:
            start += chunk
            if len(start) > _MAX_BUFFERED_SIZE:
                text = await receive_context(prepend_bytes(bytes(start), body), folder, name, helpers, room)
                return text, BuildContext(folder=folder, identity=digest.hexdigest())
        identity = digest.hexdigest()
        turn, unpacked = asyncio.Lock(), ""

        async def fill() -> None:
            nonlocal unpacked
            async with turn:
                unpacked = unpacked or await receive_context(
                    prepend_bytes(bytes(start), body), folder, name, helpers, room
                )

        if not (text := self._dockerfiles.pop(identity, "")):
            await fill()
            text = unpacked
        if len(text) <= _MAX_CACHED_LENGTH:
            self._dockerfiles[identity] = text
        if len(self._dockerfiles) > _MAX_CACHED:
            del self._dockerfiles[next(iter(self._dockerfiles))]
        return text, BuildContext(folder=folder, identity=identity, fill=fill)


async def _tee_chunks(chunks: AsyncIterator[bytes], hear: Callable[[bytes], None]) -> AsyncIterator[bytes]:
    async for chunk in chunks:
        hear(chunk)
        yield chunk
