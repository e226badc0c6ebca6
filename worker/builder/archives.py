"""Identifies each build context archive by its digest, so that the files of a known archive are not hashed again.

A small archive is unpacked only if a step needs its files. Otherwise, unpacking, hashing and removing the files would take a third of
the time of a fully cached build.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from common.protocol.context_transfer import encode_transfer_record
from worker.builder.base import BuildContext
from worker.builder.contexts import prepend_bytes, receive_build_context
from worker.builder.file_workers import HelperProcessPool

_MAX_BUFFERED_SIZE = 1 << 20  # bytes
_MAX_CACHED, _MAX_CACHED_LENGTH = 200, 16 << 10  # cache entries; characters per Dockerfile


class BuildContextArchives:
    def __init__(self) -> None:
        self._dockerfiles: dict[str, str] = {}  # by archive digest, in LRU order

    async def receive(
        self, body: AsyncIterator[bytes], directory: Path, name: str, helpers: HelperProcessPool, max_size: int
    ) -> tuple[str, BuildContext]:
        """Return the Dockerfile's text and the build context. `directory` must be empty. Raises InvalidArgument."""
        head, digest = bytearray(), hashlib.sha256(encode_transfer_record(name.encode(errors="surrogatepass")))
        body = _tee_chunks(body, digest.update)
        async for chunk in body:
            head += chunk
            if len(head) > _MAX_BUFFERED_SIZE:
                text = await receive_build_context(prepend_bytes(bytes(head), body), directory, name, helpers, max_size)
                return text, BuildContext(directory=directory, identity=digest.hexdigest())
        identity = digest.hexdigest()
        lock, unpacked = asyncio.Lock(), ""

        async def fill() -> None:
            nonlocal unpacked
            async with lock:
                unpacked = unpacked or await receive_build_context(
                    prepend_bytes(bytes(head), body), directory, name, helpers, max_size
                )

        if not (text := self._dockerfiles.pop(identity, "")):
            await fill()
            text = unpacked
        if len(text) <= _MAX_CACHED_LENGTH:
            self._dockerfiles[identity] = text
        if len(self._dockerfiles) > _MAX_CACHED:
            del self._dockerfiles[next(iter(self._dockerfiles))]
        return text, BuildContext(directory=directory, identity=identity, populate=fill)


async def _tee_chunks(chunks: AsyncIterator[bytes], on_chunk: Callable[[bytes], None]) -> AsyncIterator[bytes]:
    async for chunk in chunks:
        on_chunk(chunk)
        yield chunk
