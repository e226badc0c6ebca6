"""Fills a content store from mounted images, so that a client need not send the same files to each manager. Runs in helper processes."""

from __future__ import annotations

import base64
import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

from common.errors import InvalidArgument
from common.fs.file_tree import DIGEST_SIZE
from common.protocol.content_transfer import MAX_TREE_ENTRIES, PREFIX_SIZE, SIZE_MODULUS, SIZED_PREFIX, encode_bitmap
from worker.builder.files.content_store import ContentStore, check_space
from worker.builder.files.job_types import RecoverContentJob
from worker.images.tar.tarread import TarByteReader


def recover_content(job: RecoverContentJob, chunks: Iterator[bytes]) -> str:
    """Store the requested files that the images have, and return a base64 bitmap of the others."""
    requested = _read_request(TarByteReader(chunks))
    sizes = {size for size, _ in requested}
    missing = {prefix for _, prefix in requested}
    store = ContentStore(Path(job["store"]), job["max_packed_size"])
    store.add_files(_find_files(job, sizes, missing))
    return base64.b64encode(encode_bitmap([prefix in missing for _, prefix in requested])).decode()


def _find_files(job: RecoverContentJob, sizes: set[int], missing: set[bytes]) -> Iterator[tuple[str, bytes, int]]:
    """Yield the path, digest and size of each requested file, and remove its prefix from `missing`."""
    stored_bytes = 0
    for entry in _walk_regular_files(job["roots"]):
        size = entry.stat().st_size
        if size % SIZE_MODULUS not in sizes:
            continue
        with open(entry, "rb") as file:
            digest = hashlib.file_digest(file, "sha256").digest()[:DIGEST_SIZE]
        if digest[:PREFIX_SIZE] in missing:
            stored_bytes += size
            check_space(stored_bytes, job["max_bytes"])
            yield entry.path, digest, size
            missing.remove(digest[:PREFIX_SIZE])


def _read_request(source: TarByteReader) -> list[tuple[int, bytes]]:
    requested: list[tuple[int, bytes]] = []
    while record := source.read(SIZED_PREFIX.size):
        if len(record) < SIZED_PREFIX.size or len(requested) == MAX_TREE_ENTRIES:
            expected = f"up to {MAX_TREE_ENTRIES:,} records of {SIZED_PREFIX.size} bytes"
            raise InvalidArgument(f"invalid request body: expected {expected}")
        requested.append(SIZED_PREFIX.unpack(record))
    return requested


def _walk_regular_files(roots: list[str]) -> Iterator[os.DirEntry[str]]:
    """Follow no symlinks, because a user's image could point them at the node's files."""
    directories = [*roots]
    while directories:
        with os.scandir(directories.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    yield entry
