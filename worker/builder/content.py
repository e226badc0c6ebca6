"""Receives file trees into content stores. This is the daemon's side of worker/builder/files/content_store.py.

A store is a record of the build cache, which limits its size, prunes it, and keeps it private to root.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from common.errors import InvalidArgument
from common.fs.file_tree import TreeEntry
from common.protocol.content_transfer import batch_chunks
from worker.builder.base import BuildContext, preview_cache_prefix
from worker.builder.builder import LocalImageBuilder
from worker.builder.file_workers import HelperProcessPool
from worker.builder.files.content_objects import MAX_PACKED_SIZE
from worker.builder.files.job_types import CheckOutTreeJob, FindMissingContentJob, ReceiveTreeJob, RecoverContentJob


@dataclass(frozen=True)
class ReceivedTree:
    entries: list[TreeEntry]
    read_content: Callable[[TreeEntry], Iterator[bytes]]


@dataclass(frozen=True)
class TreeReceiver:
    """Receives a version of the tree `name`. A stack's trees share a store, and a tree without a stack has its own.

    The methods raise InvalidArgument, TooLarge, NoSpace, and Conflict if the transfer omits content that the store lacks.
    """

    builder: LocalImageBuilder
    stack: str
    name: str
    preview_id: str = ""

    async def find_missing(self, prefixes: AsyncIterator[bytes]) -> str:
        async with self._open_store() as store, self.builder.helper_pool() as helpers:
            bitmap: str = await helpers.run(FindMissingContentJob(do="missing", store=str(store)), prefixes)
        return bitmap

    async def recover(self, images: list[str], request: AsyncIterator[bytes]) -> str:
        """Take the requested content from local images, and return the bitmap of what is still missing."""
        async with self._open_store() as store, AsyncExitStack() as mounts, self.builder.helper_pool() as helpers:
            roots = [str(await mounts.enter_async_context(self.builder.mount_image(image))) for image in images]
            max_bytes = self.builder.usable_disk_space()
            job = RecoverContentJob(
                do="recover", store=str(store), roots=roots, max_bytes=max_bytes, max_packed_size=MAX_PACKED_SIZE
            )
            bitmap: str = await helpers.run(job, request)
        return bitmap

    @asynccontextmanager
    async def receive_as_entries(self, transfer: AsyncIterator[bytes]) -> AsyncIterator[ReceivedTree]:
        from worker.builder.files.content_store import ContentStore, check_space

        async with self._open_store() as directory:
            async with self.builder.helper_pool() as helpers:
                await self._receive(helpers, directory, transfer)
            store = ContentStore(directory)
            entries = await asyncio.to_thread(lambda: [*store.read_tree(self.name)])
            size = await asyncio.to_thread(lambda: sum(entry.size for entry in entries))
            check_space(size, self.builder.usable_disk_space())
            yield ReceivedTree(entries, store.read_content)

    @asynccontextmanager
    async def receive_as_directory(
        self, transfer: AsyncIterator[bytes], helpers: HelperProcessPool
    ) -> AsyncIterator[BuildContext]:
        """Provide the tree as a directory, which must not be changed. The store is free for other uploads meanwhile."""
        owner = f"stack {self.stack}" if self.stack else "directory"
        prefix = preview_cache_prefix(self.preview_id)
        async with self.builder.persistent_workspace(f"{prefix}{owner}: {self.name}") as mirror:
            async with self._open_store() as store:
                await self._receive(helpers, store, transfer)
                job = CheckOutTreeJob(do="checkout", store=str(store), tree=self.name, folder=str(mirror))
                result = await helpers.run(job)
            yield BuildContext(directory=Path(result["files"]), identity=result["identity"])

    def _open_store(self) -> AbstractAsyncContextManager[Path]:
        owner = f"stack {self.stack}" if self.stack else f"directory {self.name}"
        prefix = preview_cache_prefix(self.preview_id)
        return self.builder.persistent_workspace(f"{prefix}content of {owner}", is_verified=True)

    async def _receive(self, helpers: HelperProcessPool, store: Path, transfer: AsyncIterator[bytes]) -> None:
        max_bytes = self.builder.usable_disk_space()
        job = ReceiveTreeJob(
            do="receive", store=str(store), tree=self.name, max_bytes=max_bytes, max_packed_size=MAX_PACKED_SIZE
        )
        await helpers.run(job, transfer)


def select_tree_context(tree: BuildContext, name: str) -> BuildContext:
    """Return a top-level directory of a tree as a context. Raises InvalidArgument."""
    directory = tree.directory / name
    if not name.isalnum() or os.path.islink(directory) or not os.path.isdir(directory):
        raise InvalidArgument(f"the transfer has no top-level directory {name!r}")
    return BuildContext(directory=directory, identity=f"{tree.identity}/{name}")


async def read_in_thread(chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    batches = batch_chunks(chunks)
    while batch := await asyncio.to_thread(next, batches, b""):
        yield batch
