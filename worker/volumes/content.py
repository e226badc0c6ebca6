"""Checks cheaply whether a volume has any file."""

from __future__ import annotations

import os

MAX_EMPTY_DIRECTORIES = 32  # more count as data, because the scan runs for every heartbeat


def has_only_directories(root: str) -> bool:
    directories = [root]
    try:
        for directory in directories:
            with os.scandir(directory) as entries:
                for entry in entries:
                    if not entry.is_dir(follow_symlinks=False) or len(directories) > MAX_EMPTY_DIRECTORIES:
                        return False
                    directories.append(entry.path)
    except OSError:
        return False
    return True
