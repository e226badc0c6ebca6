"""Clones whole files, and detects whether a file system can."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

_FICLONE = 0x40049409


def reflink_file(fd: int, path: Path) -> None:
    """Create `path` as a reflink of the open file. Raises OSError if the file system does not support it."""
    clone_fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        fcntl.ioctl(clone_fd, _FICLONE, fd)
    finally:
        os.close(clone_fd)


def supports_reflink(directory: Path) -> bool:
    source, clone = directory / "one", directory / "other"
    source.write_bytes(bytes(4096))
    fd = os.open(source, os.O_RDONLY | os.O_CLOEXEC)
    try:
        reflink_file(fd, clone)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY, errno.EXDEV):
            raise
        return False
    finally:
        os.close(fd)
        source.unlink()
        clone.unlink(missing_ok=True)
    return True
