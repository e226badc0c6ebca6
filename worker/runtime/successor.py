"""The file that comes after a full log: the log's monitor gets it once the daemon has kept the full one.

conmon closes a full log, opens NAME.tmp, and renames that to NAME, which drops the full one. So what it takes for its log is a symbolic
link, log.monitor, that has both names: to rename one to the other does nothing. The link leads to log.next, an empty file on which the
daemon has a lease (fcntl(2)): the kernel lets conmon open it when the daemon has named the full log log.1 and this one log.

Where no daemon runs there is no lease, and conmon empties and writes log.next again and again: a log stays bounded, and keeps its
newest lines and the files it had.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from fcntl import F_GETLEASE, F_RDLCK, F_SETLEASE, F_SETSIG, F_UNLCK, fcntl
from pathlib import Path

LEASE_BREAK_SIGNAL = signal.SIGURG  # tells that a monitor waits; who does not listen is not ended by it


class LogHandoff:
    """Of one log. `keep` is to give the full log its next name, as a further one."""

    def __init__(self, log: Path, keep: Callable[[], None]) -> None:
        self._log = log
        self._preserve_full_log = keep
        self._next_path = log.with_name(f"{log.name}.next")
        self._lease_fd = -1

    @property
    def monitor_log_path(self) -> Path:
        """What the monitor takes for its log."""
        return self._log.with_name(f"{self._log.name}.monitor")

    def prepare(self) -> bool:
        """Before the monitor starts. False where the file system has no leases, or no room: then the monitor takes the log itself."""
        self.monitor_log_path.unlink(missing_ok=True)
        twin = self.monitor_log_path.with_name(f"{self.monitor_log_path.name}.tmp")
        try:
            _check_lease_support(self._log)
            link_atomically(self._log, self._next_path)
            twin.unlink(missing_ok=True)
            twin.symlink_to(self._next_path.name)
            link_atomically(twin, self.monitor_log_path)
        except OSError:
            return False
        return True

    def acquire_lease(self) -> None:
        """Make the monitor wait with the next file. Where it has that already, as after a time without a daemon, it is the log now."""
        file = os.open(self._next_path, os.O_RDONLY | os.O_CLOEXEC)
        if os.fstat(file).st_size == 0 and _try_acquire_lease(file):
            self._lease_fd = file
        else:
            os.close(file)
            self.rotate()

    def is_monitor_blocked(self) -> bool:
        """Whether the monitor waits: the log is full."""
        return self._lease_fd >= 0 and fcntl(self._lease_fd, F_GETLEASE) == F_UNLCK

    def rotate(self) -> None:
        """The next file is the log from now on, and another one the next."""
        draft = self._log.with_name(f"{self._log.name}.new")
        draft.unlink(missing_ok=True)
        file = os.open(draft, os.O_RDONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o640)
        try:
            _try_acquire_lease(file)
            if get_inode(self._next_path) != get_inode(self._log):
                self._preserve_full_log()
                link_atomically(self._next_path, self._log)
            draft.rename(self._next_path)
        except OSError:
            os.close(file)
            raise
        self.release_lease()
        self._lease_fd = file

    def release_lease(self) -> None:
        """Let the monitor go on. Idempotent."""
        if self._lease_fd >= 0:
            fcntl(
                self._lease_fd, F_SETLEASE, F_UNLCK
            )  # a process that is just being started may have the descriptor, too
            os.close(self._lease_fd)
            self._lease_fd = -1


def _check_lease_support(path: Path) -> None:
    """Raises OSError where there can be none."""
    file = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o640)
    try:
        fcntl(file, F_SETLEASE, F_RDLCK)
    finally:
        os.close(file)


def _try_acquire_lease(file: int) -> bool:
    """False where somebody writes the file."""
    fcntl(file, F_SETSIG, LEASE_BREAK_SIGNAL)
    try:
        fcntl(file, F_SETLEASE, F_RDLCK)
    except BlockingIOError:
        return False
    return True


def link_atomically(file: Path, name: Path) -> None:
    """Give a file one more name, at once in place of another file's."""
    draft = name.with_name(f"{name.name}.link")
    draft.unlink(missing_ok=True)
    os.link(file, draft, follow_symlinks=False)
    draft.rename(name)
    draft.unlink(missing_ok=True)  # where both were the same file


def get_inode(path: Path) -> int | None:
    """None where there is no such file."""
    try:
        return path.stat().st_ino
    except FileNotFoundError:
        return None
