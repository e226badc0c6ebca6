"""The daemon keeps what a file system repair has left behind."""

from pathlib import Path

from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.volumes.local import LocalVolumeStore


async def test_recovered_files_and_volumes_without_a_record_are_kept(tmp_path: Path) -> None:
    files = [tmp_path / "volumes/lost+found/131", tmp_path / "volumes/db/_data/table"]
    for file in files:
        file.parent.mkdir(parents=True)
        file.write_text("rows")

    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path), EventBus())
    await volumes.load_and_recover()

    assert all(file.exists() for file in files)
    assert [*volumes.load_errors()] == ["db"]
