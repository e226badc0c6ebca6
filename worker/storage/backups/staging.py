"""Makes a point-in-time staging copy of a volume that containers are writing to.

The volume is first copied live. Its writers are then frozen, and the changes are copied again. With reflinks, one frozen pass
suffices.

Timestamps do not reveal every change: an mmap write to a page that is already dirty leaves them untouched. The file system is
therefore synced before each pass, and every file with a later timestamp is copied again. On file systems without writeback, such
as tmpfs, all files are compared by checksum.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from common.ids import random_hex_id
from worker.host.host import filesystem_type
from worker.images.layout import remove_tree
from worker.runtime.syscalls import open_beneath, open_directory, syncfs
from worker.storage.backups.subprocesses import run_command
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.reflink import supports_reflink
from worker.volumes.local import LocalVolumeStore

_TIMESTAMP_SLACK = 1.0  # seconds by which file timestamps may lag the clock
_RSYNC_COMMAND = ("rsync", "-aHAXS", "--numeric-ids", "--delete", "--modify-window=-1")
_LIVE_COPY_EXIT_CODES = (0, 23, 24)  # rsync: success, or files changed or vanished

BackupHooks = Callable[[str], AbstractAsyncContextManager[bool]]  # see VolumeReplicator.with_backup_hooks


class VolumeStagingCopy(NamedTuple):
    """Describes a staging copy and the freeze that it required. `taken_at` is when the volume held this data."""

    directory: Path
    frozen_containers: int
    frozen_seconds: float
    taken_at: datetime


@asynccontextmanager
async def stage_volume_for_backup(
    volumes: LocalVolumeStore, quiescer: VolumeQuiescer, name: str, hooks: BackupHooks
) -> AsyncIterator[VolumeStagingCopy]:
    """Yield a temporary copy of the volume, stored next to the volumes. Raises NotFound, Unavailable or NoSpace."""
    user = f"backup-{random_hex_id()[:12]}"
    source = await volumes.acquire(name, user)
    directory = source.parents[1] / f".{user}"  # leftovers are removed at daemon startup
    try:
        directory.mkdir(mode=0o700)
        yield await _make_staging_copy(quiescer, name, source, directory / "data", hooks)
    finally:
        await volumes.release(name, user)
        await remove_tree(directory)


async def _make_staging_copy(
    quiescer: VolumeQuiescer, name: str, source: Path, dest: Path, hooks: BackupHooks
) -> VolumeStagingCopy:
    dest.mkdir()
    cloned = await asyncio.to_thread(_can_reflink, source, dest)
    since = time.time() - _TIMESTAMP_SLACK
    if not cloned:
        await asyncio.to_thread(_sync_filesystem, source)
        await run_command(*_RSYNC_COMMAND, f"{source}/", f"{dest}/", ok_codes=_LIVE_COPY_EXIT_CODES)
    async with hooks(name) as pause, quiescer.quiesced(name) if pause else nullcontext(()) as writers:
        started, taken_at = time.monotonic(), datetime.now(UTC)
        await asyncio.to_thread(_sync_filesystem, source)
        if cloned:
            await run_command("cp", "-a", "--reflink=auto", f"{source}/.", f"{dest}/")
        else:
            await _copy_changes(source, dest, since, ok_codes=(0,) if pause else _LIVE_COPY_EXIT_CODES)
        return VolumeStagingCopy(dest, len(writers), time.monotonic() - started, taken_at)


async def _copy_changes(source: Path, dest: Path, since: float, ok_codes: tuple[int, ...] = (0,)) -> None:
    if await asyncio.to_thread(filesystem_type, source) in ("tmpfs", "ramfs"):
        await run_command(*_RSYNC_COMMAND, "--checksum", f"{source}/", f"{dest}/", ok_codes=ok_codes)
        return
    changed = await run_command(
        "find", str(source), "-ignore_readdir_race", "-type", "f", "-newerct", f"@{since:.3f}", "-printf", r"%P\0"
    )
    await asyncio.to_thread(_reset_mtimes, dest, changed.split(b"\0")[:-1])
    await run_command(*_RSYNC_COMMAND, f"{source}/", f"{dest}/", ok_codes=ok_codes)


def _reset_mtimes(directory: Path, names: list[bytes]) -> None:
    """Reset the files' mtimes so that rsync copies them again. Symlinks created by containers cannot escape `directory`."""
    with open_directory(directory) as root_fd:
        for name in names:
            with suppress(OSError):  # the file is new, or was not a regular file before
                fd = open_beneath(root_fd, os.fsdecode(name), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
                try:
                    os.utime(fd, (0, 0))
                finally:
                    os.close(fd)


def _sync_filesystem(directory: Path) -> None:
    with open_directory(directory) as descriptor:
        syncfs(descriptor)


def _can_reflink(source: Path, dest: Path) -> bool:
    return source.stat().st_dev == dest.stat().st_dev and supports_reflink(dest.parent)
