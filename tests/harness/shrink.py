"""Shortens a failing sequence of steps."""

from collections.abc import Callable


def shrink(steps: list[str], still_fails: Callable[[list[str]], bool]) -> list[str]:
    """Remove ever smaller runs of steps, as long as the rest still fails."""
    size = max(len(steps) // 3, 1)
    while size:
        for start in reversed(range(0, len(steps), size)):
            candidate = steps[:start] + steps[start + size :]
            if still_fails(candidate):
                steps = candidate
        size //= 2
    return steps
