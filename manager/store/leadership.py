"""Ties work to this manager's leadership terms."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Protocol


class Leadership(Protocol):
    async def wait_for_leadership(self, wanted: bool) -> None: ...


async def run_while_leader(leadership: Leadership, work: Callable[[], Coroutine[None, None, None]]) -> None:
    """Start `work` at the beginning of every term and cancel it at the end. Runs until canceled, or until `work` raises."""
    while True:
        await leadership.wait_for_leadership(True)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(work(), name="leader term")
            await leadership.wait_for_leadership(False)
            task.cancel()
