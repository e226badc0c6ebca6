"""Tests which cache directories are retained, and that their recorded sizes are accurate."""

from pathlib import Path

import pytest

from worker.builder.cachemounts import CACHE_MOUNT_KIND, LOCAL_SOURCE_KIND, BuildCacheMounts
from worker.builder.layout import BuildDirectoryLayout
from worker.images.layout import ImageStorageLayout as ImageLayout


@pytest.fixture
def layout(tmp_path: Path) -> BuildDirectoryLayout:
    build_layout = BuildDirectoryLayout(ImageLayout(tmp_path))
    build_layout.create_dirs()
    return build_layout


async def use_cache(caches: BuildCacheMounts, kind: str = LOCAL_SOURCE_KIND, *, fill: bool = True) -> None:
    async with caches.acquire("shop", "private", (-1, -1), 0o700, kind) as (directory, _):
        if fill:
            (directory / "file").touch()


async def measured_size(size: int) -> int:
    return size


def reload_caches(layout: BuildDirectoryLayout) -> BuildCacheMounts:
    caches = BuildCacheMounts(layout)
    caches.load_records()
    return caches


async def test_empty_source_cache_is_discarded(layout: BuildDirectoryLayout) -> None:
    caches = BuildCacheMounts(layout)
    await use_cache(caches, fill=False)
    assert [*caches, *layout.caches.iterdir(), *layout.work_dir.iterdir()] == []
    await use_cache(caches)
    await use_cache(caches, CACHE_MOUNT_KIND, fill=False)
    assert [cache.kind for cache in caches] == [LOCAL_SOURCE_KIND, CACHE_MOUNT_KIND]


async def test_cache_used_during_measurement_is_measured_again(layout: BuildDirectoryLayout) -> None:
    async def measure_during_use() -> int:
        await use_cache(caches)
        return 0

    caches = BuildCacheMounts(layout)
    await use_cache(caches)
    (cache,) = caches.caches_with_stale_size()
    await caches.record_size(cache.name, measure_during_use())
    assert len(caches.caches_with_stale_size()) == 1
    await caches.record_size(cache.name, measured_size(7))
    assert caches.caches_with_stale_size() == []


async def test_cache_size_survives_daemon_restart(layout: BuildDirectoryLayout) -> None:
    caches = BuildCacheMounts(layout)
    await use_cache(caches)
    (cache,) = caches.caches_with_stale_size()
    await caches.record_size(cache.name, measured_size(7))
    assert [cache.size for cache in reload_caches(layout)] == [7]


async def test_cache_with_truncated_record_is_deleted_on_startup(layout: BuildDirectoryLayout) -> None:
    await use_cache(BuildCacheMounts(layout))
    (record,) = layout.caches.glob("*/cache.json")
    record.write_bytes(b"")
    assert [*reload_caches(layout), *layout.caches.iterdir()] == []
