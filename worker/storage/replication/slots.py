"""Limits concurrent syncs and backups, without letting one slow volume block the other volumes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager

from common.model import VolumePlacementSpec

MAX_SLOT_SECONDS_WITH_HOOKS = 10.0


def hold_slot(slots: asyncio.Semaphore | asyncio.Lock, spec: VolumePlacementSpec) -> AbstractAsyncContextManager[None]:
    """Hold a slot during the block. Hooks may hang, so a volume with hooks releases its slot after a time limit."""
    if spec.pre_copy or spec.post_copy:
        return hold_slot_for(slots, MAX_SLOT_SECONDS_WITH_HOOKS)
    return slots


@asynccontextmanager
async def hold_slot_for(slots: asyncio.Semaphore | asyncio.Lock, seconds: float) -> AsyncIterator[None]:
    """Hold a slot until the block exits or `seconds` have passed."""
    await slots.acquire()
    with ExitStack() as slot:
        slot.callback(slots.release)
        slot.callback(asyncio.get_running_loop().call_later(seconds, slot.close).cancel)
        yield
