"""What the guard (guard.py) is to end, and when: a file that the daemon writes and the guard reads.

At its beginning it has the moments from which the times count. These are renewed in place, which needs no room on a full disk. A guard
outlives the daemon that started it, and may read what a later release writes: the format stays as it is.

Standard library only.
"""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

DEADLINE_FILE = "terms"
FENCED_MARKER = "late"  # the file beside a container's pid that says that its time was over
_COUNT = struct.Struct("<Q")


class FencingDeadline(NamedTuple):
    """Of one container. It hears `signal` `stop` seconds after the moment from which its time counts, and is dead after `end` seconds.

    `pid_file` names its first process, `group` is the folder of its control group, `freezer` the file there by which it stands still.
    """

    stop: float
    end: float
    signal: int
    pid_file: str
    group: str
    freezer: str


def encode_deadlines(since: Sequence[float], terms: Sequence[FencingDeadline]) -> bytes:
    """`since`: for each term, by CLOCK_BOOTTIME; 0: nothing has to end yet."""
    return _COUNT.pack(len(since)) + _pack_times(since) + json.dumps(terms).encode()


def mark_fenced(pid_file: str | Path) -> None:
    """The container ends because its time is over. Whoever looks later can tell, though the time counts anew by then."""
    with suppress(OSError):
        open(os.path.join(os.path.dirname(pid_file), FENCED_MARKER), "wb").close()


def write_lease_starts(folder: str | Path, since: Sequence[float]) -> None:
    """Raises OSError."""
    file = os.open(os.path.join(folder, DEADLINE_FILE), os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.pwrite(file, _pack_times(since), _COUNT.size)
    finally:
        os.close(file)


def read_deadlines(folder: str | Path) -> list[tuple[float, FencingDeadline]]:
    """None at all where there is no file, or it is not whole."""
    try:
        with open(os.path.join(folder, DEADLINE_FILE), "rb") as file:
            data = file.read()
        (count,) = _COUNT.unpack_from(data)
        since = struct.unpack_from(f"<{count}d", data, _COUNT.size)
        terms = json.loads(data[_COUNT.size + 8 * count :])
        return [
            (moment, FencingDeadline(*term[: len(FencingDeadline._fields)]))
            for moment, term in zip(since, terms, strict=True)
        ]
    except (OSError, ValueError, TypeError, struct.error):
        return []


def _pack_times(since: Sequence[float]) -> bytes:
    return struct.pack(f"<{len(since)}d", *since)
