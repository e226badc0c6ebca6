"""A copy of a volume as it was at one moment, while containers go on writing to it.

First everything is copied live. Then who writes to the volume is held still, and what has changed is copied again. Times of files do not
tell all changes: a write by mmap to a page that is still dirty leaves the time as it is. So the file system is synced before each pass,
and each file with a time since then is read again. Where nothing is ever synced, as on tmpfs, all files are compared.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import NamedTuple

from common.ids import hex_id
from worker.backups.programs import run_command
from worker.copies.clones import supports_reflink
from worker.copies.pause import quiesced
from worker.images.layout import remove_tree
from worker.node.host import filesystem_type
from worker.node.node import Engine
from worker.runtime.syscalls import open_beneath, syncfs

_TIMESTAMP_SLACK = 1.0  # seconds by which the times of files may lie behind the clock
_RSYNC_COMMAND = ("rsync", "-aHAXS", "--numeric-ids", "--delete", "--modify-window=-1")
_LIVE_COPY_EXIT_CODES = (0, 23, 24)  # exit codes of rsync that say that files went or changed on the way

BackupHooks = Callable[[str], AbstractAsyncContextManager[bool]]  # see Copies.prepared


class StagingCopy(NamedTuple):
    """`held`: how many containers stood still for it, for `seconds`."""

    folder: Path
    held: int
    seconds: float


@asynccontextmanager
async def stage_volume(engine: Engine, name: str, prepared: BackupHooks) -> AsyncIterator[StagingCopy]:
    """The copy lies beside the volumes while the block runs. Raises NotFound, Unavailable, NoSpace."""
    user = f"backup-{hex_id()[:12]}"
    source = await engine.volumes.acquire(name, user)
    folder = source.parents[1] / f".{user}"  # a daemon that starts removes what is left of one
    try:
        folder.mkdir(mode=0o700)
        yield await _make_staging_copy(engine, name, source, folder / "data", prepared)
    finally:
        await engine.volumes.release(name, user)
        await remove_tree(folder)


async def _make_staging_copy(
    engine: Engine, name: str, source: Path, folder: Path, prepared: BackupHooks
) -> StagingCopy:
    folder.mkdir()
    cloned = await asyncio.to_thread(_can_reflink, source, folder)
    since = time.time() - _TIMESTAMP_SLACK
    if not cloned:
        await asyncio.to_thread(_sync_filesystem, source)
        await run_command(*_RSYNC_COMMAND, f"{source}/", f"{folder}/", fine=_LIVE_COPY_EXIT_CODES)
    async with prepared(name) as pause, quiesced(engine, name) if pause else nullcontext(()) as writers:
        began = time.monotonic()
        await asyncio.to_thread(_sync_filesystem, source)
        if cloned:
            await run_command("cp", "-a", "--reflink=auto", f"{source}/.", f"{folder}/")
        else:
            await _copy_changes(source, folder, since, fine=(0,) if pause else _LIVE_COPY_EXIT_CODES)
        return StagingCopy(folder, len(writers), time.monotonic() - began)


async def _copy_changes(source: Path, folder: Path, since: float, fine: tuple[int, ...] = (0,)) -> None:
    if await asyncio.to_thread(filesystem_type, source) in ("tmpfs", "ramfs"):
        await run_command(*_RSYNC_COMMAND, "--checksum", f"{source}/", f"{folder}/", fine=fine)
        return
    changed = await run_command(
        "find", str(source), "-ignore_readdir_race", "-type", "f", "-newerct", f"@{since:.3f}", "-printf", r"%P\0"
    )
    await asyncio.to_thread(_reset_mtimes, folder, changed.split(b"\0")[:-1])
    await run_command(*_RSYNC_COMMAND, f"{source}/", f"{folder}/", fine=fine)


def _reset_mtimes(folder: Path, names: list[bytes]) -> None:
    """So that rsync takes these files for changed. A link that the volume's users made leads nowhere else."""
    with _open_directory(folder) as top:
        for name in names:
            with suppress(OSError):  # it is new, or was no file before
                file = open_beneath(top, os.fsdecode(name), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
                try:
                    os.utime(file, (0, 0))
                finally:
                    os.close(file)


def _sync_filesystem(folder: Path) -> None:
    with _open_directory(folder) as descriptor:
        syncfs(descriptor)


def _can_reflink(source: Path, folder: Path) -> bool:
    """Whether files of the one can share their blocks with files of the other."""
    return source.stat().st_dev == folder.stat().st_dev and supports_reflink(folder.parent)


@contextmanager
def _open_directory(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
