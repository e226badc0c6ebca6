"""Reads and sets `oom_score_adj`, by which the kernel chooses a process to kill when memory runs out."""

from __future__ import annotations

import mmap
from contextlib import suppress
from pathlib import Path

EXPENDABLE_OOM_SCORE_ADJUSTMENT = 1000


def mark_expendable(pid: int | None = None) -> None:
    """Mark a process, by default this one, and its future children. They would otherwise inherit the daemon's protection."""
    set_oom_score(EXPENDABLE_OOM_SCORE_ADJUSTMENT, pid)


def set_oom_score(score: int, pid: int | None = None) -> None:
    with suppress(OSError):  # the process may have exited
        _score_file(pid).write_text(str(score))


def read_oom_score(pid: int | None = None) -> int:
    """Return the adjustment of a process, by default this one. It is 0 if the process has exited."""
    try:
        return int(_score_file(pid).read_text())
    except OSError:
        return 0


def read_resident_memory(pid: int) -> int:
    """Return the bytes to which the kernel adds a process's adjustment. They are 0 if the process has exited."""
    try:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * mmap.PAGESIZE
    except OSError:
        return 0


def _score_file(pid: int | None) -> Path:
    process = Path(f"/proc/{pid}") if pid else Path("/proc/self")
    return process / "oom_score_adj"
