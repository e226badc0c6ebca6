"""Creates missing bind mount sources, and distinguishes them from the user's own directories."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY

_CREATED_ATTRIBUTE = "user.shoal.created"  # disappears with the directory, and is hidden by a mount on top of it


def create_bind_source(path: Path, owner: tuple[int, int]) -> None:
    path.mkdir(mode=0o755, parents=True, exist_ok=True)
    with suppress(OSError):  # without extended attributes, it counts as the user's empty directory
        os.setxattr(path, _CREATED_ATTRIBUTE, b"")
    os.chown(path, *owner)


def inspect_host_path(path: str) -> str:
    """Return the path's state, or "" if it cannot be read. This blocks for as long as the path's file system hangs.

    A directory that Shoal created counts as missing while it is empty.
    """
    try:
        info = os.stat(path)
        if not stat.S_ISDIR(info.st_mode):
            is_empty = stat.S_ISREG(info.st_mode) and info.st_size == 0
            return PATH_EMPTY if is_empty else PATH_NON_EMPTY
        with os.scandir(path) as entries:
            if next(entries, None) is not None:
                return PATH_NON_EMPTY
    except (FileNotFoundError, NotADirectoryError):
        return PATH_MISSING
    except (OSError, ValueError):
        return ""
    return PATH_MISSING if _was_created_by_shoal(path) else PATH_EMPTY


def _was_created_by_shoal(path: str) -> bool:
    try:
        os.getxattr(path, _CREATED_ATTRIBUTE)
    except OSError:
        return False
    return True
