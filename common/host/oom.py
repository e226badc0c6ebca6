"""Makes the kernel kill Shoal's background work before applications when memory runs out."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

EXPENDABLE_OOM_SCORE_ADJUSTMENT = 1000


def mark_expendable(pid: int | None = None) -> None:
    """Mark a process, by default this one, and its future children. They would otherwise inherit the daemon's protection."""
    with suppress(OSError):  # the process may have exited
        (Path(f"/proc/{pid or 'self'}") / "oom_score_adj").write_text(str(EXPENDABLE_OOM_SCORE_ADJUSTMENT))
