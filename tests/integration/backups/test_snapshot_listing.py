"""Tests how many restic processes a download needs, because each spends half a second on deriving its key."""

from pathlib import Path
from typing import Any, cast

import pytest

from common.model import Target
from common.protocol.backup_files import DATA_FRAME
from common.settings import DaemonSettings
from tests.harness.storage import create_backup_operations
from worker.host.events import EventBus
from worker.storage.backups import restic
from worker.storage.backups.file_entries import BackupPath
from worker.storage.backups.files import BackupFileReader, BackupSource
from worker.storage.backups.subprocesses import spawn_process
from worker.volumes.local import LocalVolumeStore


async def test_unchanged_directory_is_listed_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = DaemonSettings(root=tmp_path / "root", state=tmp_path / "state")
    volumes = LocalVolumeStore(settings, EventBus())
    await volumes.load_and_recover()
    Path((await volumes.create("data")).mountpoint, "note").write_text("text")
    backups = create_backup_operations(settings, volumes, cast(Any, None), "node")
    backups.targets.add(Target(name="local", repository=str(tmp_path / "repository"), key="key"))
    assert [message async for message in backups.back_up("data", "local")]

    commands = []

    def record_command(*argv: str, **options: Any) -> Any:
        commands.append(argv[argv.index("restic") + 1])
        return spawn_process(*argv, **options)

    monkeypatch.setattr(restic, "spawn_process", record_command)
    for at in ("", "0s"):
        source = BackupSource("local", at=at)
        frames = BackupFileReader(backups).download(source, BackupPath("data", "note"), as_archive=False)
        assert [frame.payload async for frame in frames if frame.kind == DATA_FRAME] == [b"text"]
    assert commands == ["snapshots", "ls", "dump", "ls", "dump"]
    await volumes.close()
