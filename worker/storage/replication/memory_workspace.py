"""Holds a volume's index and segments in memory, so that the volume can leave a node whose disk is full."""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection
from pathlib import Path

from common.aio.shielded_thread import run_in_thread_shielded
from worker.images.layout import remove_tree_for_reuse
from worker.runtime.syscalls import MNT_DETACH, mount, unmount
from worker.storage.replication.free_space import available_replica_space
from worker.storage.replication.index import MANIFESTS_DIR
from worker.storage.replication.steps import MAX_PENDING_SEGMENTS, SEGMENT_SIZE
from worker.volumes.base import REPLICATION_CACHE_DIRS

_SPOOL_SIZE = (MAX_PENDING_SEGMENTS + 1) * SEGMENT_SIZE
_DATA_BYTES_PER_INDEX_BYTE = 200
_MEMORY_SHARE_FOR_INDEX = 0.125


class MemoryWorkspaces:
    """Mounts one size-limited tmpfs for each such volume in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._names: set[str] = set()

    def find(self, name: str) -> Path | None:
        return self._directory / name if name in self._names else None

    def is_needed(self, name: str, volume_dir: Path, volume_size: int) -> bool:
        """Return whether the volume has no workspace yet, and a sync might not fit on its disk."""
        return name not in self._names and available_replica_space(volume_dir) < _space_for_sync(volume_size)

    async def create(self, name: str, volume_dir: Path, volume_size: int) -> None:
        """Move the volume's index to memory, and delete its caches from the disk. No sync of it may be running."""
        workspace = self._directory / name
        workspace.mkdir(mode=0o700, parents=True, exist_ok=True)
        memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        limit = _space_for_sync(volume_size) + int(memory * _MEMORY_SHARE_FOR_INDEX)
        mount("shoal-sync", str(workspace), "tmpfs", options=f"mode=700,size={limit}")
        try:
            if (volume_dir / MANIFESTS_DIR).exists():
                await run_in_thread_shielded(shutil.copytree, volume_dir / MANIFESTS_DIR, workspace / MANIFESTS_DIR)
            await remove_tree_for_reuse(*(volume_dir / cache for cache in REPLICATION_CACHE_DIRS))
        except BaseException:
            self._remove(name)
            raise
        self._names.add(name)

    def retain(self, names: Collection[str]) -> None:
        for name in self._names.difference(names):
            self._remove(name)

    def remove_leftovers(self) -> None:
        """Free the workspaces of an earlier daemon."""
        for workspace in self._directory.glob("*"):
            self._remove(workspace.name)

    def _remove(self, name: str) -> None:
        self._names.discard(name)
        workspace = self._directory / name
        if workspace.is_mount():
            unmount(str(workspace), MNT_DETACH)
        shutil.rmtree(workspace, ignore_errors=True)


def _space_for_sync(volume_size: int) -> int:
    return _SPOOL_SIZE + volume_size // _DATA_BYTES_PER_INDEX_BYTE
