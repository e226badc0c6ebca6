"""Tests which project volumes a node reports as matching their image."""

from pathlib import Path

import pytest

from common.project_paths import DATA_PATH, PATH_KIND_LABEL, SEED
from common.settings import DaemonSettings
from tests.harness.project_volume import ProjectVolume, write_files
from worker.host.events import EventBus
from worker.volumes import project_watch
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_watch import ProjectVolumeWatcher

NAME = "shop_path.app"
FILES = {"1.sql": "select 1"}


@pytest.fixture
async def store(tmp_path: Path) -> LocalVolumeStore:
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), EventBus())
    await volumes.load_and_recover()
    await volumes.create(NAME, labels={PATH_KIND_LABEL: DATA_PATH})
    return volumes


@pytest.fixture
def volume(store: LocalVolumeStore, tmp_path: Path) -> ProjectVolume:
    volume = ProjectVolume(tmp_path / "laptop")
    volume.root = Path(store.get(NAME).mountpoint)
    volume.content = volume.root / "content"
    return volume


@pytest.fixture
def watcher(store: LocalVolumeStore) -> ProjectVolumeWatcher:
    return ProjectVolumeWatcher(store)


async def matches(watcher: ProjectVolumeWatcher) -> bool:
    await watcher.poll()
    return watcher.matches_image(NAME)


async def test_volume_matches_after_each_delivery(watcher: ProjectVolumeWatcher, volume: ProjectVolume) -> None:
    assert not await matches(watcher)
    volume.deploy(FILES)
    assert await matches(watcher)
    volume.deploy({**FILES, "2.sql": "select 2"})
    assert await matches(watcher)


@pytest.mark.parametrize("written", [{"1.sql": "select 10"}, {"new/rows": "data"}])
async def test_write_ends_the_match(
    watcher: ProjectVolumeWatcher, volume: ProjectVolume, written: dict[str, str]
) -> None:
    volume.deploy(FILES)
    assert await matches(watcher)
    write_files(volume.content, written)
    assert not await matches(watcher)


async def test_match_expires_if_polls_stall(
    watcher: ProjectVolumeWatcher, volume: ProjectVolume, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume.deploy(FILES)
    interval = await watcher.poll()
    monkeypatch.setattr(project_watch, "MAX_POLL_DELAY", -interval - 1)
    assert not watcher.matches_image(NAME)


async def test_emptied_queue_does_not_match_again(watcher: ProjectVolumeWatcher, volume: ProjectVolume) -> None:
    volume.deploy(FILES)
    write_files(volume.content, {"job": "send"})
    assert not await matches(watcher)
    (volume.content / "job").unlink()
    assert not await matches(watcher)


async def test_file_from_an_earlier_image_prevents_a_match(
    watcher: ProjectVolumeWatcher, volume: ProjectVolume
) -> None:
    volume.deploy(FILES)
    volume.commit()
    volume.deploy({**FILES, "key": "secret"})
    volume.clone()
    volume.deploy({"1.sql": "select 2"})
    assert "key" in volume.files()
    assert not await matches(watcher)


async def test_seed_does_not_match(watcher: ProjectVolumeWatcher, volume: ProjectVolume) -> None:
    volume.deploy(FILES, SEED)
    assert not await matches(watcher)


async def test_placeholder_does_not_match(watcher: ProjectVolumeWatcher, volume: ProjectVolume) -> None:
    volume.deploy({"uploads/.gitkeep": ""})
    assert not await matches(watcher)
