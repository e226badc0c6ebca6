"""Adapts the index of a volume's old primary to the replica that a move is about to promote.

Without it, the new primary and every replica would read the whole volume before the first sync after the move.
"""

from __future__ import annotations

import os
import time

from msgspec.structs import replace

from common.errors import Conflict
from worker.runtime.syscalls import open_without_symlinks
from worker.storage.replication.index import VolumeIndex
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.shadows import MIN_SHADOWED_SIZE, ShadowStore
from worker.storage.replication.walk import READ_FLAGS

_MAX_CLONING_SECONDS = 2.0  # services are stopped meanwhile; the first sync reads the remaining files


def adopt_index(root_fd: int, index: VolumeIndex, shadows: ShadowStore | None, snapshot: str, old_primary: str) -> None:
    """Make the index describe the directory `root_fd`, which holds `snapshot` and is not changing."""
    if snapshot not in index.list_snapshots():
        raise Conflict("the index does not describe the replica")
    index.unsettle_all()  # its inodes and ctimes are those of another disk

    deadline = time.monotonic() + _MAX_CLONING_SECONDS
    for known in index.iter_paths([snapshot], None):
        if shadows is None or time.monotonic() > deadline:
            break
        entry = known.entry
        if entry and entry.is_file and entry.size >= MIN_SHADOWED_SIZE and not known.is_lagging:
            _adopt_file(root_fd, index, shadows, entry)

    index.commit(snapshot, [old_primary])
    if shadows is not None:
        shadows.commit()


def _adopt_file(root_fd: int, index: VolumeIndex, shadows: ShadowStore, entry: FileManifestEntry) -> None:
    with open(open_without_symlinks(root_fd, os.fsdecode(entry.path), READ_FLAGS), "rb") as file:
        status = os.fstat(file.fileno())
        if (status.st_size, status.st_mtime_ns) == (entry.size, entry.mtime_ns):
            shadows.add_indexed_file(file.fileno(), entry)
            index.put_entry(replace(entry, inode=status.st_ino), is_settled=False)
