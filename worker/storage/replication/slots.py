"""Limits concurrent syncs, without letting one slow volume block the other volumes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager


@asynccontextmanager
async def hold_slot_for(slots: asyncio.Semaphore, seconds: float) -> AsyncIterator[None]:
    """Hold a slot until the block exits or `seconds` have passed."""
    await slots.acquire()
    with ExitStack() as slot:
        slot.callback(slots.release)
        slot.callback(asyncio.get_running_loop().call_later(seconds, slot.close).cancel)
        yield
