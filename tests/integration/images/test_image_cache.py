"""Tests the cache of unreferenced blobs: LRU eviction, size limits, disk usage reporting and pruning."""

import hashlib
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from common.settings import DaemonSettings
from tests.harness.image_store import image_store, load
from tests.harness.images import busybox_archive
from worker.host.events import EventBus
from worker.images.store import LocalImageStore

MEGABYTE = 1 << 20


@asynccontextmanager
async def open_store(tmp: Path, limit: int) -> AsyncIterator[LocalImageStore]:
    images = LocalImageStore(DaemonSettings(root=tmp, cache_size=limit), EventBus())
    await images.load_and_recover()
    try:
        yield images
    finally:
        await images.close()


async def put_blob(images: LocalImageStore, last_used: float, *, cached: bool = True, size: int = MEGABYTE) -> str:
    """Store an unreferenced blob of `size` bytes that was last used at time `last_used`, and return its digest."""
    with images.components.pins.pin_scope() as pins:
        digest = await images.components.blobs.put(pins, os.urandom(size))
    if cached:
        images.components.blobs.mark_cached(digest)
    os.utime(images.components.blobs.path(digest), (last_used, last_used))
    return digest


def blobs_present(images: LocalImageStore, digests: list[str]) -> list[bool]:
    return [digest in images.components.blobs for digest in digests]


async def test_least_recently_used_blobs_are_evicted_over_the_limit(tmp_path: Path) -> None:
    async with open_store(tmp_path, 3) as images:
        blobs = [await put_blob(images, float(at)) for at in (4, 1, 3, 2, 5)]
        assert images.components.garbage.cached_bytes() == 5 * MEGABYTE
        await images.components.garbage.collect_if_needed()
        assert blobs_present(images, blobs) == [True, False, True, False, True]
        images.components.blobs.touch(blobs[2])
        late = await put_blob(images, 4.5)
        await images.components.garbage.collect_if_needed()
        assert blobs_present(images, [*blobs, late]) == [False, False, True, False, True, True]
    async with open_store(tmp_path, 1) as images:
        assert blobs_present(images, [*blobs, late]) == [False, False, True, False, False, False], (
            "the limit also applies at startup"
        )


async def test_blobs_are_collected_if_cache_is_disabled_or_they_are_unmarked(tmp_path: Path) -> None:
    async with open_store(tmp_path, 0) as images:
        blobs = [await put_blob(images, 1.0)]
        await images.components.garbage.collect()
        assert blobs_present(images, blobs) == [False]
    async with open_store(tmp_path, 100) as images:
        blobs = [await put_blob(images, 1.0), await put_blob(images, 2.0, cached=False)]
        await images.components.garbage.collect()
        assert blobs_present(images, blobs) == [True, False]


async def test_cache_uses_at_most_a_tenth_of_free_space(tmp_path: Path) -> None:
    async with open_store(tmp_path, 100) as images:
        blobs = [await put_blob(images, float(at)) for at in (1, 2)]
        images.components.layout.free_bytes = lambda: 13 * MEGABYTE  # type: ignore[method-assign]
        await images.components.garbage.collect_if_needed()
        assert blobs_present(images, blobs) == [False, True]


async def test_blobs_referenced_by_an_image_are_never_evicted(tmp_path: Path) -> None:
    async with image_store() as images:
        await load(images, busybox_archive().read_bytes())
        names = list(images.components.layout.blobs.iterdir())
        for blob in names:
            images.components.blobs.mark_cached(f"sha256:{blob.name}")
        assert images.components.garbage.cached_bytes() == 0
        await images.components.garbage.collect(include_cache=True)
        assert all(blob.exists() for blob in names)
        for blob in names:
            assert hashlib.sha256(blob.read_bytes()).hexdigest() == blob.name


async def test_df_counts_cached_blobs_and_prune_frees_them(tmp_path: Path) -> None:
    async with open_store(tmp_path, 100) as images:
        await put_blob(images, 1.0)
        assert images.views.disk_usage()["TotalSize"] == MEGABYTE
        outcome = await images.removal.prune(iter(()))
        assert outcome.space == MEGABYTE
        assert images.views.disk_usage()["TotalSize"] == 0
