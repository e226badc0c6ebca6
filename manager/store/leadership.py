"""Ties work to this manager's leadership terms."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine

from manager.store.base import Store


async def run_while_leader(store: Store, work: Callable[[], Coroutine[None, None, None]]) -> None:
    """Start `work` at the beginning of every term and cancel it at the end. Runs until canceled, or until `work` raises."""
    while True:
        await store.wait_for_leadership(True)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(work(), name="leader term")
            await store.wait_for_leadership(False)
            task.cancel()
