"""Makes the kernel kill Shoal's background work before applications when memory runs out."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

EXPENDABLE_OOM_SCORE_ADJUSTMENT = 1000


def mark_expendable(pid: int | None = None) -> None:
    """Mark a process, by default this one, and its future children. They would otherwise inherit the daemon's protection."""
    process = Path(f"/proc/{pid}") if pid else Path("/proc/self")
    with suppress(OSError):  # the process may have exited
        (process / "oom_score_adj").write_text(str(EXPENDABLE_OOM_SCORE_ADJUSTMENT))
