"""Tests that a restore replaces a volume in one step, or leaves it as it was."""

import asyncio
import errno
import shutil
from pathlib import Path

import pytest

from common.errors import NoSpace
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.volumes.local import LocalVolumeStore


async def open_volumes(root: Path) -> LocalVolumeStore:
    volumes = LocalVolumeStore(DaemonSettings(root=root), EventBus())
    await volumes.load_and_recover()
    return volumes


async def test_error_or_crash_puts_the_volume_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = tmp_path / "root"
    crashed = tmp_path / "crashed"
    volumes = await open_volumes(root)
    info = await volumes.create("data")
    volumes.record_epoch("data", 3)
    Path(info.mountpoint, "note").write_text("current")

    def fail(*_: object) -> None:
        assert [*volumes.names()] == ["data.before-1"]
        shutil.copytree(root, crashed)
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(volumes, "_install_directory", fail)
    with pytest.raises(NoSpace):
        async with volumes.restore_into("data", set_aside=True) as directory:
            (directory / "note").write_text("saved")

    for store in (volumes, await open_volumes(root), await open_volumes(crashed)):
        assert ([*store.list()], store.epochs()) == ([info], {"data": 3})
    for each in (root, crashed):
        assert (each / "volumes/data/_data/note").read_text() == "current"


async def test_volume_exists_throughout_its_restore(tmp_path: Path) -> None:
    volumes = await open_volumes(tmp_path)
    await volumes.create("data")

    async def restore() -> None:
        async with volumes.restore_into("data", set_aside=True) as directory:
            (directory / "note").write_text("saved")

    observed = set()
    async with asyncio.TaskGroup() as group:
        restoring = group.create_task(restore())
        while not restoring.done():
            observed.add(frozenset(volumes.names()))
            await asyncio.sleep(0)
    assert observed == {frozenset({"data"}), frozenset({"data", "data.before-1"})}
