"""Tests edge cases of registry uploads."""

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from worker.images.registry import uploads
from worker.images.registry.uploads import BlobUploadStore

DATA = b"what came before the daemon was stopped"


async def test_canceled_request_writes_each_byte_exactly_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "_CHUNK_SIZE", len(DATA))
    upload = BlobUploadStore(tmp_path).create("app")
    write, started, resume = upload._write, threading.Event(), threading.Event()

    def blocking_write(file: int, pieces: list[bytes]) -> None:
        started.set()
        resume.wait()
        write(file, pieces)

    async def pieces() -> AsyncIterator[bytes]:
        yield DATA

    monkeypatch.setattr(upload, "_write", blocking_write)
    request = asyncio.ensure_future(upload.append(pieces()))
    await asyncio.to_thread(started.wait)
    request.cancel()
    asyncio.get_running_loop().call_soon(resume.set)
    await asyncio.wait([request])
    assert (upload.data_path.read_bytes(), upload.size) == (DATA, len(DATA))
