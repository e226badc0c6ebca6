"""Reads and sets `oom_score_adj`, by which the kernel chooses a process to kill when memory runs out.

Every child process imports this module, so keep its imports light.
"""

from __future__ import annotations

import os
from contextlib import suppress

EXPENDABLE_OOM_SCORE_ADJUSTMENT = 1000


def mark_expendable(pid: int | None = None) -> None:
    """Mark a process, by default this one, and its future children. They would otherwise inherit the daemon's protection."""
    set_oom_score(EXPENDABLE_OOM_SCORE_ADJUSTMENT, pid)


def set_oom_score(score: int, pid: int | None = None) -> None:
    with suppress(OSError), open(_score_file(pid), "w") as file:  # the process may have exited
        file.write(str(score))


def read_oom_score(pid: int | None = None) -> int:
    """Return the adjustment of a process, by default this one. It is 0 if the process has exited."""
    try:
        with open(_score_file(pid)) as file:
            return int(file.read())
    except OSError:
        return 0


def read_resident_memory(pid: int) -> int:
    """Return the bytes to which the kernel adds a process's adjustment. They are 0 if the process has exited."""
    try:
        with open(f"/proc/{pid}/statm") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return 0


def _score_file(pid: int | None) -> str:
    return f"/proc/{pid or 'self'}/oom_score_adj"
