"""Statuses on their way to a manager: the latest of each task, in the order in which the tasks changed.

Nobody waits for the states through which a starting task only passes, so they wait: most are overtaken by RUNNING, and each
that is not sent spares the managers a commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from itertools import islice

from common.model import TaskState, TaskStatus
from common.moves import ChangeSignal
from common.wire import StatusBatch, TaskUpdate
from common.within import wait_event

BATCH_DELAY = 0.01  # seconds that a batch waits for company: one commit at the manager is dearer than the wait
TRANSIENT_STATES = (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING)
TRANSIENT_STATE_DELAY = 0.25  # seconds that these wait for what comes next
MAX_BATCH_SIZE = 500  # updates in one message


class StatusOutbox:
    """Bounded by the number of tasks: a later status of a task replaces an earlier one that was not sent."""

    def __init__(self) -> None:
        self._pending: dict[str, TaskStatus] = {}
        self._not_empty = asyncio.Event()
        self._urgent = asyncio.Event()  # something does not only pass
        self._progress = ChangeSignal()

    def put(self, changes: Mapping[str, TaskStatus]) -> None:
        self._pending.update(changes)
        if self._pending:
            self._not_empty.set()
        if any(status.state not in TRANSIENT_STATES for status in changes.values()):
            self._urgent.set()

    def clear(self) -> None:
        """Who was to hear it is nobody's manager any more."""
        self._pending.clear()
        self._not_empty.clear()
        self._urgent.clear()
        self._progress.notify()

    async def wait_sent(self) -> None:
        """Return once all was taken that was put before this call: what is sent then comes after it."""
        asked = set(self._pending)
        await self._progress.wait_until(lambda: asked.isdisjoint(self._pending))

    async def take_batch(self) -> StatusBatch:
        """Wait for something to send."""
        await self._not_empty.wait()
        await wait_event(TRANSIENT_STATE_DELAY, self._urgent)
        await asyncio.sleep(BATCH_DELAY)
        sent = [*islice(self._pending.items(), MAX_BATCH_SIZE)]
        for task_id, _ in sent:
            del self._pending[task_id]
        if not self._pending:
            self._not_empty.clear()
            self._urgent.clear()
        self._progress.notify()
        return StatusBatch(updates=[TaskUpdate(task_id=task_id, status=status) for task_id, status in sent])
