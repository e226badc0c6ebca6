"""Small archives that came as contexts before: they are not unpacked again unless a step needs their files.

Unpacking and hashing in another process, and removing the files, is half of a build from the cache. An archive is known by the digest of
its bytes, so nothing can change unseen.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path

from worker.build.base import BuildContext
from worker.build.contexts import chained, take
from worker.build.helpers import Helpers

_SMALL = 1 << 20  # bytes that are held in memory, and hashed in a millisecond or two
_REMEMBERED, _SHORT = 200, 16 << 10  # archives, and characters of their Dockerfiles


class Archives:
    def __init__(self) -> None:
        self._dockerfiles: dict[str, str] = {}  # by identity, the longest unused first

    async def take(
        self, body: AsyncIterator[bytes], folder: Path, name: str, helpers: Helpers, room: int
    ) -> tuple[str, BuildContext]:
        """The text of the Dockerfile `name`, and the context in the empty `folder`. Raises InvalidArgument."""
        start = bytearray()
        async for chunk in body:
            start += chunk
            if len(start) > _SMALL:
                return await take(chained(bytes(start), body), folder, name, helpers, room), BuildContext(folder=folder)
        identity = f"{hashlib.sha256(start).hexdigest()} {name}"
        turn, unpacked = asyncio.Lock(), ""

        async def fill() -> None:
            nonlocal unpacked
            async with turn:
                unpacked = unpacked or await take(chained(bytes(start), body), folder, name, helpers, room)

        if not (text := self._dockerfiles.pop(identity, "")):
            await fill()
            text = unpacked
        if len(text) <= _SHORT:
            self._dockerfiles[identity] = text
        if len(self._dockerfiles) > _REMEMBERED:
            del self._dockerfiles[next(iter(self._dockerfiles))]
        return text, BuildContext(folder=folder, identity=identity, fill=fill)
