"""Queues task statuses for the manager, keeping the latest per task in the order in which the tasks changed.

Transient startup states are delayed, because nothing waits for them. Most are superseded by RUNNING, which saves the managers a
commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from itertools import islice

from common.aio.change_signal import ChangeSignal
from common.aio.timeouts import wait_event
from common.model import TaskState, TaskStatus
from common.protocol.wire import StatusBatch, TaskUpdate

BATCH_DELAY = 0.01  # seconds; a commit on the manager costs more than this wait
TRANSIENT_STATES = (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING)
TRANSIENT_STATE_DELAY = 0.25  # seconds
MAX_BATCH_SIZE = 500  # updates per message


class TaskStatusOutbox:
    """Holds unsent statuses. It is bounded by the number of tasks, because a newer status replaces an unsent one."""

    def __init__(self) -> None:
        self._pending: dict[str, TaskStatus] = {}
        self._not_empty = asyncio.Event()
        self._urgent = asyncio.Event()  # set when a non-transient status is queued
        self._progress = ChangeSignal()

    def put(self, changes: Mapping[str, TaskStatus]) -> None:
        self._pending.update(changes)
        if self._pending:
            self._not_empty.set()
        if any(status.state not in TRANSIENT_STATES for status in changes.values()):
            self._urgent.set()

    def clear(self) -> None:
        """Discard all statuses, because they were meant for a cluster that the node has left."""
        self._pending.clear()
        self._not_empty.clear()
        self._urgent.clear()
        self._progress.notify()

    async def wait_sent(self) -> None:
        """Wait until the statuses queued before this call have been taken, so that later messages follow them."""
        queued = set(self._pending)
        await self._progress.wait_until(lambda: queued.isdisjoint(self._pending))

    async def take_batch(self) -> StatusBatch:
        await self._not_empty.wait()
        await wait_event(TRANSIENT_STATE_DELAY, self._urgent)
        await asyncio.sleep(BATCH_DELAY)
        batch = [*islice(self._pending.items(), MAX_BATCH_SIZE)]
        for task_id, _ in batch:
            del self._pending[task_id]
        if not self._pending:
            self._not_empty.clear()
            self._urgent.clear()
        self._progress.notify()
        return StatusBatch(updates=[TaskUpdate(task_id=task_id, status=status) for task_id, status in batch])
