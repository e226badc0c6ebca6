"""Tests that retention removes old backups from a real repository, and only those that a backup plan created."""

import asyncio
import os
import signal
from pathlib import Path

import msgspec
import pytest

from common.errors import ShoalError
from common.model import Target
from common.settings import DaemonSettings
from tests.harness.machine import run
from tests.harness.wait import until
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.restic import ResticRunner

PATH, TAG = "/volumes/data", "cluster-1"


@pytest.fixture
async def restic(tmp_path: Path) -> ResticRunner:
    settings = DaemonSettings(root=tmp_path / "root", state=tmp_path / "state")
    client = ResticRunner(settings, "n1", Target(name="disk", repository=str(tmp_path / "repository"), key="k"))
    await client.run("init")
    return client


async def back_up(restic: ResticRunner, directory: Path, *tag: str) -> None:
    directory.mkdir(exist_ok=True)
    (directory / "file").write_bytes(os.urandom(1000))
    assert [message async for message in restic.stream_json("backup", *tag, PATH, name="data", directory=directory)]


async def snapshot_tags(restic: ResticRunner) -> list[list[str] | None]:
    return [snapshot.get("tags") for snapshot in msgspec.json.decode(await restic.run("snapshots", "--json"))]


async def test_manual_backups_and_the_newest_backup_are_kept(restic: ResticRunner, tmp_path: Path) -> None:
    for tag in (("--tag", TAG), (), ("--tag", TAG), ("--tag", "cluster-2"), ("--tag", TAG)):
        await back_up(restic, tmp_path / "data", *tag)
    await BackupRepository(restic).forget_expired("data", TAG, {})
    assert len(await snapshot_tags(restic)) == 5
    await BackupRepository(restic).forget_expired("data", TAG, {"last": 1, "daily": 1})
    assert await snapshot_tags(restic) == [None, ["cluster-2"], [TAG]]
    await BackupRepository(restic).forget_expired("other", TAG, {"last": 1})
    await BackupRepository(restic).prune()
    assert b"no errors were found" in await restic.run("check", "--read-data")


async def test_stale_lock_of_killed_backup_does_not_block_retention(restic: ResticRunner, tmp_path: Path) -> None:
    for _ in range(2):
        await back_up(restic, tmp_path / "data", "--tag", TAG)
    (tmp_path / "data" / "large").write_bytes(os.urandom(20_000_000))

    def kill() -> None:
        until(lambda: any((tmp_path / "repository" / "locks").iterdir()), "the repository is locked")
        os.kill(int(run("pgrep", "-P", str(os.getpid()), "-x", "restic")), signal.SIGKILL)

    killer = asyncio.create_task(asyncio.to_thread(kill))
    with pytest.raises(ShoalError):
        await back_up(restic, tmp_path / "data", "--limit-upload", "1")
    await killer
    assert any((tmp_path / "repository" / "locks").iterdir())
    await BackupRepository(restic).forget_expired("data", TAG, {"last": 1})
    await BackupRepository(restic).prune()
    assert await snapshot_tags(restic) == [[TAG]]
