"""Waiting for a condition with a deadline, in place of sleeping."""

import asyncio
import time
from collections.abc import Callable
from typing import TypeVar

from examples.lab.processes import load_factor, sleep_between_polls

T = TypeVar("T")


def until(
    condition: Callable[[], T], what: str | Callable[[], object], *, timeout: float = 30.0, every: float = 0.02
) -> T:
    """Call `condition` until it returns something true and return that; AssertionError naming `what` after `timeout` seconds, later
    where the machine has more work than processors. What is costly to tell is a function."""
    began = time.monotonic()
    while True:
        asked = time.monotonic()
        value = condition()
        if value:
            return value
        if (passed := time.monotonic() - began) > timeout * load_factor():
            raise AssertionError(f"not so after {passed:.0f} s: {what() if callable(what) else what} (last: {value!r})")
        sleep_between_polls(asked, every)


async def eventually(condition: Callable[[], bool], *, timeout: float = 30.0) -> None:
    """The same on an event loop, for what goes on there."""
    began = time.monotonic()
    while not condition():
        if (passed := time.monotonic() - began) > timeout * load_factor():
            raise AssertionError(f"not so after {passed:.0f} s")
        await asyncio.sleep(0.005)
