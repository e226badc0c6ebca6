"""Waiting for an event, but not for ever."""

from __future__ import annotations

import asyncio

CLOCK_POLL_INTERVAL = 30.0  # seconds between looks at the clock of who waits for a time of day


async def wait_event(seconds: float | None, event: asyncio.Event) -> bool:
    """True once the event is set, False when it was not in that time. None: as long as it takes.

    It always gives way to the event loop's other work, for those that ask again and again.
    """
    await asyncio.sleep(0)
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return event.is_set()  # it may have come as the time ended


async def wait_wall_clock(seconds: float | None, event: asyncio.Event) -> None:
    """For who waits for a time of day, which is so many seconds away now, and then looks at the clock again: it may be too early.

    Clocks are set, and timers stand still while a machine sleeps.
    """
    await wait_event(None if seconds is None else min(seconds, CLOCK_POLL_INTERVAL), event)
