"""Kept folders: which of them stay, and that their sizes are true."""

from pathlib import Path

import pytest

from worker.build.cachemounts import MOUNT, SOURCE, CacheMounts
from worker.build.layout import Layout
from worker.images.layout import Layout as ImageLayout


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    made = Layout(ImageLayout(tmp_path))
    made.make()
    return made


async def use(caches: CacheMounts, kind: str = SOURCE, *, fill: bool = True) -> None:
    async with caches.take("shop", "private", (-1, -1), 0o700, kind) as (folder, _):
        if fill:
            (folder / "file").touch()


async def found(size: int) -> int:
    return size


def restarted(layout: Layout) -> CacheMounts:
    caches = CacheMounts(layout)
    caches.start_up()
    return caches


async def test_a_clients_folder_that_got_nothing_is_not_kept(layout: Layout) -> None:
    caches = CacheMounts(layout)
    await use(caches, fill=False)
    assert [*caches, *layout.caches.iterdir(), *layout.work.iterdir()] == []
    await use(caches)
    await use(caches, MOUNT, fill=False)
    assert [one.kind for one in caches] == [SOURCE, MOUNT]


async def test_a_folder_that_is_used_while_it_is_counted_is_counted_again(layout: Layout) -> None:
    async def overtaken() -> int:
        await use(caches)
        return 0

    caches = CacheMounts(layout)
    await use(caches)
    (one,) = caches.uncounted()
    await caches.count(one.name, overtaken())
    assert len(caches.uncounted()) == 1
    await caches.count(one.name, found(7))
    assert caches.uncounted() == []


async def test_the_next_daemon_knows_the_size(layout: Layout) -> None:
    caches = CacheMounts(layout)
    await use(caches)
    (one,) = caches.uncounted()
    await caches.count(one.name, found(7))
    assert [one.size for one in restarted(layout)] == [7]


async def test_a_record_that_a_power_cut_has_emptied_is_none(layout: Layout) -> None:
    await use(CacheMounts(layout))
    (record,) = layout.caches.glob("*/cache.json")
    record.write_bytes(b"")
    assert [*restarted(layout), *layout.caches.iterdir()] == []
