"""Recognizes the pointer files that a checkout has in place of Git LFS content that was not fetched."""

from __future__ import annotations

from pathlib import Path

_POINTER_START = b"version https://git-lfs"
MAX_POINTER_SIZE = 1024  # bytes
USUAL_POINTER_SIZES = range(120, 150)  # bytes, without extensions; large trees have too many small files to read


def is_lfs_pointer(path: str) -> bool:
    """Check a regular file of at most MAX_POINTER_SIZE bytes."""
    try:
        return Path(path).read_bytes().startswith(_POINTER_START)
    except OSError:
        return False  # whatever needs the file reports it
