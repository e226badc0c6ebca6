"""Tests that a restore from a fast local repository leaves the disk's reserve free."""

import asyncio
import os
import shutil
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, cast

import pytest

from common.errors import NoSpace, ShoalError
from common.model import Target
from common.reasons import SKIPPED_FOR_SPACE
from common.settings import DaemonSettings
from tests.harness.filesystems import MIB, mounted_filesystem
from tests.harness.storage import create_backup_operations
from worker.host import host
from worker.host.events import EventBus
from worker.storage.backups.operations import BackupOperations
from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.local import LocalVolumeStore
from worker.volumes.pool.devices import allocate_range

FILE_SIZE = 100 * MIB


@pytest.fixture(params=["ext4", "xfs"])
async def backups(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[BackupOperations]:
    """Yield a node whose volume `data` has one large file, and a backup in the target `local` on another disk."""
    with mounted_filesystem(tmp_path, request.param, 1024 * MIB) as disk:
        settings = DaemonSettings(root=disk, state=tmp_path / "state")
        volumes = LocalVolumeStore(settings, EventBus())
        await volumes.load_and_recover()
        Path((await volumes.create("data")).mountpoint, "film").write_bytes(os.urandom(MIB) * (FILE_SIZE // MIB))

        operations = create_backup_operations(settings, volumes, cast(Any, None), "node")
        operations.targets.add(Target(name="local", repository=str(tmp_path / "repository"), key="key"))
        assert [message async for message in operations.back_up("data", "local")]
        yield operations
        await volumes.close()


def leave_free(disk: Path, size: int) -> None:
    os.sync()
    (disk / "filler").touch()
    allocate_range(disk / "filler", 0, shutil.disk_usage(disk).free - size)


@contextmanager
def sample_free_space(disk: Path) -> Iterator[set[int]]:
    samples: set[int] = set()
    done = threading.Event()

    def sample() -> None:
        while not done.wait(0.001):
            samples.add(shutil.disk_usage(disk).free)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        done.set()
        thread.join()


async def test_restore_warns_and_stops_before_the_reserve(backups: BackupOperations) -> None:
    disk = backups.settings.root
    reserve = reserved_disk_bytes(os.statvfs(disk))
    await asyncio.to_thread(leave_free, disk, reserve + FILE_SIZE // 2)
    messages = []

    async def restore() -> None:
        async for message in backups.restore("data", "local", set_aside=True):
            messages.append(message)  # noqa: PERF401 (the loop ends with an error)

    with sample_free_space(disk) as samples, pytest.raises(NoSpace, match="--use-reserve") as failure:
        await restore()
    assert "may not fit" in messages[0]["warning"]
    assert f"the disk at {disk} of node {host.hostname()}" in failure.value.message
    # XFS briefly sets aside space beyond the end of a growing file, which it releases when another writer needs it.
    assert min(samples) >= (MIB if disk.name == "xfs" else reserve)
    assert [*backups.volumes.names()] == ["data"]
    assert not [*(disk / "volumes").glob(".new-*")]


@pytest.mark.parametrize("backups", ["ext4"], indirect=True)
async def test_reserve_is_used_only_on_request(backups: BackupOperations) -> None:
    disk = backups.settings.root
    await asyncio.to_thread(leave_free, disk, FILE_SIZE + 20 * MIB)

    with pytest.raises(ShoalError, match=SKIPPED_FOR_SPACE):
        _ = [message async for message in backups.check_repository("local", restore=True, require_fit=True)]
    with pytest.raises(ShoalError, match="not enough disk space for the restore"):
        _ = [message async for message in backups.check_repository("local", restore=True)]

    messages = [message async for message in backups.restore("data", "local", to="old", use_reserve=True)]
    assert not any("warning" in message for message in messages)
    assert Path(backups.volumes.get("old").mountpoint, "film").stat().st_size == FILE_SIZE
