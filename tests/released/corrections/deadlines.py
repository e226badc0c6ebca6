"""Waits for an event that the previous release never causes."""

import time
from collections.abc import Callable

from tests.harness.wait import until


def happens_within(seconds: float, condition: Callable[[], object]) -> bool:
    """Unlike the timeout of `until`, this one does not grow with the machine's load, because it is expected to pass."""
    deadline = time.monotonic() + seconds
    until(lambda: condition() or time.monotonic() > deadline, "the deadline passes", timeout=2 * seconds, every=1)
    return bool(condition())
