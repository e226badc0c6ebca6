"""One step's result, a stack of them, and the little that is done to their folders."""

from __future__ import annotations

import os
import stat
from datetime import datetime
from pathlib import Path

import msgspec

from worker.runtime.syscalls import syncfs


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """`parent`: the snapshot below, empty on a base image or on nothing; `base`: the base image's chain ids, lowest first.

    `link`: the short name of its diff folder while it has one; `chain`: the layer that is the same, to which the folder went, or
    that was there already. Both are empty where the step changed nothing. `size` in bytes, -1 not counted yet.
    """

    id: str
    key: str
    parent: str = ""
    base: tuple[str, ...] = ()
    link: str = ""
    chain: str = ""
    size: int = -1
    description: str = ""
    created_at: datetime
    used_at: datetime
    uses: int = 1
    boot: str = ""

    @property
    def is_empty(self) -> bool:
        return not self.link and not self.chain


class LayerStack(msgspec.Struct, frozen=True):
    """A root file system: a base image's layers and the snapshots on them, lowest first."""

    base: tuple[str, ...] = ()
    snapshots: tuple[str, ...] = ()


def sync_filesystem(folder: Path) -> None:
    """Bring everything of the folder's file system to the disk. Blocks: call it in a thread."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


def copy_owner_and_mode(folder: Path, model: Path | None) -> None:
    """Give a new root folder the owner and mode of the one below it."""
    if model is not None:
        status = model.stat()
        os.chown(folder, status.st_uid, status.st_gid)
        os.chmod(folder, stat.S_IMODE(status.st_mode))
