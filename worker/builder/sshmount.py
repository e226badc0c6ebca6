"""Implements RUN --mount=type=ssh: a socket in the container that forwards to the client's SSH agent."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from worker.builder.base import BuildClient


@asynccontextmanager
async def serve_ssh_agent(
    client: BuildClient, id: str, path: Path, owner: tuple[int, int], mode: int
) -> AsyncIterator[None]:
    """Listen on `path` during the block and forward each connection to the client's agent `id`."""
    tasks: set[asyncio.Task[None]] = set()

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        tasks.add(task)
        try:
            await client.forward_ssh_agent(id, reader, writer)
        finally:
            tasks.discard(task)
            writer.close()

    dir_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:  # bind through the descriptor, since socket paths are limited to 107 bytes
        server = await asyncio.start_unix_server(handle_connection, f"/proc/self/fd/{dir_fd}/{path.name}")
    finally:
        os.close(dir_fd)
    try:
        os.chown(path, *owner)
        path.chmod(mode)
        yield
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
