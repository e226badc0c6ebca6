"""Defines snapshots (the result of one step), stacks of them, and helpers for their directories."""

from __future__ import annotations

import os
import stat
from datetime import datetime
from pathlib import Path

import msgspec

from worker.runtime.syscalls import syncfs


class BuildSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """The file changes made by one step.

    `parent` is the snapshot below, or empty for the first snapshot on a base image. `base` holds that image's chain ids, lowest first.
    `link` is the short name of the diff directory, if the directory exists. `chain` is the chain id of the equivalent image layer, if
    any. `link` and `chain` are both empty if the step changed nothing. `size` is in bytes, or -1 until measured.
    """

    id: str
    key: str
    step_key: str = ""  # what an image records for this step; `key` adds the parent snapshot and the cache's scope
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
    """A root file system: a base image's layers and the snapshots on top of them, lowest first."""

    base: tuple[str, ...] = ()
    snapshots: tuple[str, ...] = ()


def sync_filesystem(directory: Path) -> None:
    """Flush the file system that holds `directory` to disk. Blocks, so call it in a thread."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


def copy_owner_and_mode(directory: Path, source: Path | None) -> None:
    """Give a new root directory the owner and mode of `source`, the root of the layer below."""
    if source is not None:
        status = source.stat()
        os.chown(directory, status.st_uid, status.st_gid)
        os.chmod(directory, stat.S_IMODE(status.st_mode))
