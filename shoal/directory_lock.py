"""Gives one process exclusive use of the root or state directory."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from common.errors import Conflict, Unavailable

# Blocks other users, because volumes, layers and container files keep their original modes, including setuid.
ROOT_MODE = 0o710
STATE_MODE = 0o711  # a group needs access to the API socket in it


@contextmanager
def lock_directory(name: str, directory: Path, mode: int) -> Iterator[None]:
    """Lock a directory for this daemon's exclusive use and set its mode, even if it already exists.

    Raises Conflict if another daemon holds the lock, and Unavailable if the directory is unusable.
    """
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=mode)
        directory.chmod(mode)
        lock = open(directory / "lock", "w")  # noqa: SIM115 - closed below
        os.fchmod(lock.fileno(), 0o600)  # anyone who can open it could lock it and block the daemon
    except OSError as error:
        raise Unavailable(
            f"cannot use {name} directory {directory} ({error.strerror}): choose another with --{name}"
        ) from None
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(
                f"{name} directory {directory} is in use by another shoald: stop it, or choose another directory with --{name}"
            ) from None
        yield


def is_directory_locked(directory: Path) -> bool:
    try:
        with open(directory / "lock") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
