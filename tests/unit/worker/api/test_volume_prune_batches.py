"""Tests that pruning deletes the directories of many volumes together."""

from pathlib import Path

import pytest

from common.errors import NotFound
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.images.layout import remove_tree
from worker.volumes import local
from worker.volumes.local import LocalVolumeStore

NAMES = [f"volume-{number}" for number in range(5)]


@pytest.fixture
async def volumes(tmp_path: Path) -> LocalVolumeStore:
    store = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), EventBus())
    await store.load_and_recover()
    for name in NAMES:
        volume = await store.create(name)
        Path(volume.mountpoint, "content").write_text("rows")
    return store


def list_volumes_with_data(root: Path) -> set[str]:
    return {path.parents[1].name for path in root.rglob("content")}


async def test_volume_that_is_acquired_between_batches_is_kept(
    volumes: LocalVolumeStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    batch_sizes = []

    async def remove_and_acquire(*paths: Path) -> None:
        batch_sizes.append(len(paths))
        await remove_tree(*paths)
        await volumes.acquire("volume-3", "container")

    monkeypatch.setattr(local, "_REMOVAL_BATCH_SIZE", 3)
    monkeypatch.setattr(local, "remove_tree", remove_and_acquire)

    assert await volumes.remove_unused(NAMES) == set(NAMES) - {"volume-3"}
    assert batch_sizes == [3, 1]
    assert list_volumes_with_data(tmp_path) == set(volumes.names()) == {"volume-3"}


async def test_failure_leaves_no_data_of_the_volumes_before_it(volumes: LocalVolumeStore, tmp_path: Path) -> None:
    with pytest.raises(NotFound):
        await volumes.remove_unused(["volume-0", "missing", "volume-1"])

    assert list_volumes_with_data(tmp_path) == set(volumes.names()) == set(NAMES[1:])
