"""Identifies a file well enough for a client and a daemon to find out whether they see the same one."""

from __future__ import annotations

import os

FILE_STAMP_PATH = "/shoal/v1/file-stamp"


def read_file_stamp(path: str) -> str:
    """Return the file's stamp, or "" if it is inaccessible.

    Copying cannot preserve the ctime. Device and inode numbers are left out, because they differ in a VM that shares the file.
    """
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return ""
    return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"
