"""Limits concurrent syncs and backups, without letting one volume's hooks block the other volumes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

from common.model import VolumePlacementSpec

MAX_SLOT_SECONDS_WITH_HOOKS = 10.0


@asynccontextmanager
async def hold_slot(slots: asyncio.Semaphore | asyncio.Lock, spec: VolumePlacementSpec) -> AsyncIterator[None]:
    """Hold a slot during the block. Hooks may hang, so a volume with hooks releases its slot after a time limit."""
    await slots.acquire()
    with ExitStack() as slot:
        slot.callback(slots.release)
        if spec.pre_copy or spec.post_copy:
            slot.callback(asyncio.get_running_loop().call_later(MAX_SLOT_SECONDS_WITH_HOOKS, slot.close).cancel)
        yield
