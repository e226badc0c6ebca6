"""Checks cheaply whether a small volume has changed, to avoid starting a scanner process."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

MAX_ENTRIES = 5000  # files and directories


class DirectoryTreeSignature(NamedTuple):
    """Summarizes a directory tree. `digest` is a hash of all inode numbers and ctimes, and `newest_ctime` is in ns."""

    digest: int
    newest_ctime: int


def compute_tree_signature(directory: Path) -> DirectoryTreeSignature | None:
    """Return the tree's signature, or None if it is too large or is changing. This blocks briefly, so call it in a thread."""
    status = directory.stat()
    stamps, newest, pending = [(status.st_ino, status.st_ctime_ns)], status.st_ctime_ns, [directory.as_posix()]
    try:
        while pending:
            for entry in os.scandir(pending.pop()):
                status = entry.stat(follow_symlinks=False)
                stamps.append((status.st_ino, status.st_ctime_ns))
                newest = max(newest, status.st_ctime_ns)
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)
            if len(stamps) + len(pending) > MAX_ENTRIES:
                return None
    except OSError:
        return None  # the tree changed during the walk
    return DirectoryTreeSignature(hash(tuple(sorted(stamps))), newest)
