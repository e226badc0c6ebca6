"""Defines the deadline file, which the daemon writes and the watchdog (worker/storage/fencing/guard.py) reads.

The file holds a count, one lease start time per container, and the deadlines as JSON. Start times are renewed in place, which
works on a full disk. The format must stay stable, because a watchdog outlives its daemon and may read a file from a later
release. This module needs no third-party package.
"""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from worker.runtime.markers import SUSPENDED_MARKER

DEADLINE_FILE = "terms"
FENCED_MARKER = "late"  # created next to the PID file of a fenced container
_COUNT = struct.Struct("<Q")


class FencingDeadline(NamedTuple):
    """Describes when and how to fence one container.

    The container receives `signal` at `stop_after` seconds from the lease start, and is killed at `kill_after` seconds. `pid_file`
    identifies its init process, `cgroup` is its cgroup directory, and `freezer` is the control file that freezes that cgroup.
    """

    stop_after: float
    kill_after: float
    signal: int
    pid_file: str
    cgroup: str
    freezer: str


def encode_fencing_deadlines(since: Sequence[float], deadlines: Sequence[FencingDeadline]) -> bytes:
    """Encode the file. `since` holds each container's lease start in CLOCK_BOOTTIME seconds, or 0 if it has no deadline yet."""
    return _COUNT.pack(len(since)) + _pack_times(since) + json.dumps(deadlines).encode()


def mark_fenced(pid_file: str | Path) -> None:
    """Record that the container is being fenced, so that the cause is still known after the lease is renewed."""
    with suppress(OSError):
        open(os.path.join(os.path.dirname(pid_file), FENCED_MARKER), "wb").close()


def is_suspended(pid_file: str | Path) -> bool:
    """Return whether the daemon has frozen the container because the node is isolated."""
    return os.path.exists(os.path.join(os.path.dirname(pid_file), SUSPENDED_MARKER))


def has_recorded_epochs(pid_file: str | Path) -> bool:
    """Return whether the container's suspension records its epochs. Version 0.5.0 records none, and would thaw it after a failover."""
    try:
        return os.path.getsize(os.path.join(os.path.dirname(pid_file), SUSPENDED_MARKER)) > 0
    except OSError:
        return False


def write_lease_start_times(directory: str | Path, since: Sequence[float]) -> None:
    """Overwrite the lease start times in place. Raises OSError."""
    fd = os.open(os.path.join(directory, DEADLINE_FILE), os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.pwrite(fd, _pack_times(since), _COUNT.size)
    finally:
        os.close(fd)


def read_fencing_deadlines(directory: str | Path) -> list[tuple[float, FencingDeadline]]:
    """Return (lease start, deadline) pairs, or an empty list if the file is missing or incomplete."""
    try:
        with open(os.path.join(directory, DEADLINE_FILE), "rb") as file:
            data = file.read()
        (count,) = _COUNT.unpack_from(data)
        since = struct.unpack_from(f"<{count}d", data, _COUNT.size)
        rows = json.loads(data[_COUNT.size + 8 * count :])
        return [
            (start, FencingDeadline(*row[: len(FencingDeadline._fields)]))
            for start, row in zip(since, rows, strict=True)
        ]
    except (OSError, ValueError, TypeError, struct.error):
        return []


def _pack_times(since: Sequence[float]) -> bytes:
    return struct.pack(f"<{len(since)}d", *since)
