"""Waits for conditions with a deadline, so that tests need no fixed sleeps."""

import asyncio
import time
from collections.abc import Callable
from typing import TypeVar

from examples.lab.processes import load_factor, sleep_between_polls

T = TypeVar("T")


def until(
    condition: Callable[[], T], what: str | Callable[[], object], *, timeout: float = 30.0, every: float = 0.02
) -> T:
    """Poll `condition` until it returns a truthy value, and return that value.

    Raises AssertionError mentioning `what` after `timeout` seconds, or later on an overloaded machine. Pass a function as `what`
    if the description is expensive to compute.
    """
    start = time.monotonic()
    while True:
        poll_start = time.monotonic()
        value = condition()
        if value:
            return value
        if (elapsed := time.monotonic() - start) > timeout * load_factor():
            raise AssertionError(
                f"timed out after {elapsed:.0f}s waiting until {what() if callable(what) else what} (last: {value!r})"
            )
        sleep_between_polls(poll_start, every)


async def eventually(
    condition: Callable[[], bool], what: str = "the condition holds", *, timeout: float = 30.0
) -> None:
    """Poll `condition` like `until`, without blocking the event loop."""
    start = time.monotonic()
    while not condition():
        if (elapsed := time.monotonic() - start) > timeout * load_factor():
            raise AssertionError(f"timed out after {elapsed:.0f}s waiting until {what}")
        await asyncio.sleep(0.005)
