"""Whether anything has changed in a small folder: no process has to look through it then."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

MAX_ENTRIES = 5000  # files and folders that are looked at


class TreeSignature(NamedTuple):
    """`all`: of names, inodes and times of change. `newest`: the last such time, in ns."""

    all: int
    newest: int


def compute_tree_signature(folder: Path) -> TreeSignature | None:
    """None where there is too much. Blocks shortly: call it in a thread."""
    status = folder.stat()
    found, newest, pending = [(status.st_ino, status.st_ctime_ns)], status.st_ctime_ns, [folder.as_posix()]
    try:
        while pending:
            for entry in os.scandir(pending.pop()):
                status = entry.stat(follow_symlinks=False)
                found.append((status.st_ino, status.st_ctime_ns))
                newest = max(newest, status.st_ctime_ns)
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)
            if len(found) + len(pending) > MAX_ENTRIES:
                return None
    except OSError:
        return None  # it changes just now
    return TreeSignature(hash(tuple(sorted(found))), newest)
