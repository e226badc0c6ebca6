"""Blocks conmon from starting a new log file until the daemon has preserved the full one.

conmon rotates by closing the log, opening NAME.tmp and renaming it to NAME, which discards the full log. To prevent this, conmon's log
path is a symlink, log.monitor, and log.monitor.tmp is a hard link to the same symlink, so the rename does nothing. The symlink points
to log.next, an empty file on which the daemon holds a file lease (fcntl(2)). The lease blocks conmon's open() until the daemon has
linked the full log as log.1 and the empty file as log.

Without a daemon there is no lease, and conmon repeatedly truncates and rewrites log.next. The log then stays bounded and keeps its
newest lines and its existing rotated files.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from fcntl import F_GETLEASE, F_RDLCK, F_SETLEASE, F_SETSIG, F_UNLCK, fcntl
from pathlib import Path

LEASE_BREAK_SIGNAL = signal.SIGURG  # sent when a monitor blocks; ignored by default, so it cannot kill the daemon


class LogRotationHandoff:
    """Hands the next file of one log to its monitor. `preserve` must hard-link the full log under its rotated name."""

    def __init__(self, log: Path, preserve: Callable[[], None]) -> None:
        self._log = log
        self._preserve_full_log = preserve
        self._next_path = log.with_name(f"{log.name}.next")
        self._lease_fd = -1

    @property
    def monitor_log_path(self) -> Path:
        """Return the symlink that the monitor uses as its log path."""
        return self._log.with_name(f"{self._log.name}.monitor")

    def try_create_links(self) -> bool:
        """Create the links before the monitor starts.

        Return False if the file system lacks leases or free space. The monitor must then write to the log directly.
        """
        self.monitor_log_path.unlink(missing_ok=True)
        temp_link = self.monitor_log_path.with_name(f"{self.monitor_log_path.name}.tmp")
        try:
            _check_lease_support(self._log)
            link_atomically(self._log, self._next_path)
            temp_link.unlink(missing_ok=True)
            temp_link.symlink_to(self._next_path.name)
            link_atomically(temp_link, self.monitor_log_path)
        except OSError:
            return False
        return True

    def acquire_lease(self) -> None:
        """Take the lease on the next file. If the monitor already writes to it, as after daemon downtime, rotate instead."""
        fd = os.open(self._next_path, os.O_RDONLY | os.O_CLOEXEC)
        if os.fstat(fd).st_size == 0 and _try_acquire_lease(fd):
            self._lease_fd = fd
        else:
            os.close(fd)
            self.rotate()

    def is_monitor_blocked(self) -> bool:
        """Return whether the monitor is blocked on the lease, which means that the log is full."""
        return self._lease_fd >= 0 and fcntl(self._lease_fd, F_GETLEASE) == F_UNLCK

    def rotate(self) -> None:
        """Make the next file the current log, and create and lease a new next file."""
        temp = self._log.with_name(f"{self._log.name}.new")
        temp.unlink(missing_ok=True)
        fd = os.open(temp, os.O_RDONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o640)
        try:
            _try_acquire_lease(fd)
            if get_inode(self._next_path) != get_inode(self._log):
                self._preserve_full_log()
                link_atomically(self._next_path, self._log)
            temp.rename(self._next_path)
        except OSError:
            os.close(fd)
            raise
        self.release_lease()
        self._lease_fd = fd

    def release_lease(self) -> None:
        """Release the lease, which unblocks the monitor. Idempotent."""
        if self._lease_fd >= 0:
            fcntl(self._lease_fd, F_SETLEASE, F_UNLCK)  # explicitly, as a forked child may share the descriptor
            os.close(self._lease_fd)
            self._lease_fd = -1


def _check_lease_support(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o640)
    try:
        fcntl(fd, F_SETLEASE, F_RDLCK)
    finally:
        os.close(fd)


def _try_acquire_lease(fd: int) -> bool:
    """Take a read lease. Return False if the file is open for writing."""
    fcntl(fd, F_SETSIG, LEASE_BREAK_SIGNAL)
    try:
        fcntl(fd, F_SETLEASE, F_RDLCK)
    except BlockingIOError:
        return False
    return True


def link_atomically(file: Path, name: Path) -> None:
    """Hard-link `file` as `name`, atomically replacing any existing file."""
    temp = name.with_name(f"{name.name}.link")
    temp.unlink(missing_ok=True)
    os.link(file, temp, follow_symlinks=False)
    temp.rename(name)
    temp.unlink(missing_ok=True)  # rename does nothing if both are the same file


def get_inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except FileNotFoundError:
        return None
