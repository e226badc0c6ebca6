"""Hashes and stores a stream while its producer continues. Runs in child processes.

Hashing, compression and file I/O release the GIL, so each of them can use another CPU.

Hashing and threads are imported on demand, because some jobs need neither and must start quickly.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

Chunk = bytes | memoryview  # a view must be of immutable data, because a thread reads it later
ChunkSink = Callable[[Chunk], None]

_MAX_PENDING_CHUNKS = 4


@contextmanager
def run_in_background(sink: ChunkSink) -> Iterator[ChunkSink]:
    """Yield a function that queues a chunk for `sink`, which runs in a thread. It blocks while the queue is full.

    The block ends once the queue is empty. An error of `sink` is raised by a later call, or at the end of the block.
    """
    from queue import Queue
    from threading import Thread

    pending: Queue[Chunk | None] = Queue(_MAX_PENDING_CHUNKS)
    failures: list[Exception] = []

    def consume() -> None:
        try:
            while (chunk := pending.get()) is not None:
                sink(chunk)
        except Exception as error:  # noqa: BLE001 - raised in the producer's thread
            failures.append(error)
            while pending.get() is not None:  # the producer must never block on a full queue
                pass

    def submit(chunk: Chunk) -> None:
        if failures:
            raise failures[0]
        pending.put(chunk)

    thread = Thread(target=consume)
    thread.start()
    try:
        yield submit
    finally:
        pending.put(None)
        thread.join()
    if failures:
        raise failures[0]


class StreamDigest:
    """Computes the digest and size of a stream."""

    def __init__(self) -> None:
        import hashlib

        self._hash = hashlib.sha256()
        self.size = 0

    def update(self, chunk: Chunk) -> None:
        self._hash.update(chunk)
        self.size += len(chunk)

    @property
    def digest(self) -> str:
        return "sha256:" + self._hash.hexdigest()


@contextmanager
def write_blob(path: Path, hashed: StreamDigest) -> Iterator[ChunkSink]:
    """Yield a function that appends to the new file `path` and to `hashed`. The file is synced at the end of the block."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with run_in_background(hashed.update) as hash_chunk:

            def write(chunk: Chunk) -> None:
                hash_chunk(chunk)
                view = memoryview(chunk)
                while view:
                    view = view[os.write(file, view) :]

            yield write
            os.fsync(file)
    finally:
        os.close(file)


def tee(chunks: Iterator[bytes], sink: ChunkSink) -> Iterator[bytes]:
    for chunk in chunks:
        sink(chunk)
        yield chunk
