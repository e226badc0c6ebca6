"""Waits for events with a timeout."""

from __future__ import annotations

import asyncio

CLOCK_POLL_INTERVAL = 30.0  # seconds
IDLE_POLL_INTERVAL = 2.0  # seconds between the checks that remain on an idle node
_MIN_ALIGNED_DELAY = 0.001  # seconds; a timer can fire slightly early


def aligned_delay(interval: float) -> float:
    """Return the seconds until the next multiple of `interval`. Polls that use it share one wakeup, which costs more than they do."""
    earliest = asyncio.get_running_loop().time() + _MIN_ALIGNED_DELAY
    return interval - earliest % interval + _MIN_ALIGNED_DELAY


async def sleep_aligned(interval: float) -> None:
    await asyncio.sleep(aligned_delay(interval))


async def wait_event(seconds: float | None, event: asyncio.Event) -> bool:
    """Wait up to `seconds` for the event and return whether it is set. If `seconds` is None, wait indefinitely.

    This always yields to the event loop, so callers can use it in a tight loop.
    """
    await asyncio.sleep(0)
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return event.is_set()  # it may have been set just as the timeout expired


async def wait_wall_clock(seconds: float | None, event: asyncio.Event) -> None:
    """Wait for the event or for a wall-clock deadline `seconds` from now. It may return early, so callers must recheck the clock.

    The wait is capped because the clock can be adjusted, and timers do not advance during system suspend.
    """
    await wait_event(None if seconds is None else min(seconds, CLOCK_POLL_INTERVAL), event)
