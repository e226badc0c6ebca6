"""Writes the task statuses that workers report to the store, one batch at a time. A status only moves forward."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from itertools import islice

import msgspec
import structlog

from common.aio.change_signal import ChangeSignal
from common.clock import is_in_future
from common.model import Task, TaskState, TaskStatus
from common.protocol.wire import TaskUpdate
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.size_limits import truncate_status
from manager.state.tasks.slots import FAILURE_STATES
from manager.store.base import Change, PutObject, Store, StoreView
from manager.store.retry import commit_batch

log = structlog.get_logger()
BATCH_SIZE = 500  # tasks per commit
COMMIT_FAILURE_REASON = "this manager cannot commit task status updates"


class TaskStatusWriter:
    """Batches status updates. The queue is bounded by the number of tasks, because a newer status replaces an uncommitted one."""

    def __init__(self, store: Store, readiness: ManagerReadiness) -> None:
        self._store = store
        self._readiness = readiness
        self._pending: dict[str, tuple[str, TaskStatus]] = {}  # task ID → (reporting node, status)
        self._has_pending = asyncio.Event()
        self._in_flight: Collection[str] = ()  # task IDs in the current commit
        self._progress = ChangeSignal()
        self.failed_task_counts: Counter[str] = Counter()  # failures reported to this manager, by service ID

    def put(self, node_id: str, updates: Sequence[TaskUpdate]) -> None:
        for update in updates:
            self._pending[update.task_id] = (node_id, truncate_status(update.status))
        self._has_pending.set()

    async def flush(self) -> None:
        """Wait until every status queued before this call is committed."""
        queued = {*self._pending, *self._in_flight}
        await self._progress.wait_until(lambda: queued.isdisjoint(self._pending) and queued.isdisjoint(self._in_flight))

    async def run(self) -> None:
        while True:
            await self._has_pending.wait()
            batch = {id: self._pending.pop(id) for id in [*islice(self._pending, BATCH_SIZE)]}
            if not self._pending:
                self._has_pending.clear()
            self._in_flight = batch.keys()
            await commit_batch(
                self._store, batch, task_status_changes, on_commit=self._on_commit, on_unavailable=self._on_unavailable
            )
            self._in_flight = ()
            self._progress.notify()

    def _on_unavailable(self) -> None:
        self._readiness.report_failure(COMMIT_FAILURE_REASON)

    def _on_commit(self, committed: Mapping[str, object], changes: Sequence[Change]) -> None:
        self._readiness.clear_failure(COMMIT_FAILURE_REASON)
        tasks = (change.object for change in changes if isinstance(change.object, Task))
        for task in filter(_has_failed, tasks):
            self.failed_task_counts[task.service_id] += 1
            log.info(
                "task failed",
                node=task.node_id,
                service=task.service_id,
                task=task.id,
                state=task.status.state,
                error=task.status.err,
            )


def _has_failed(task: Task) -> bool:
    return task.status.state in FAILURE_STATES


def task_status_changes(view: StoreView, batch: Mapping[str, tuple[str, TaskStatus]]) -> list[PutObject]:
    """Return the task updates for these statuses, ignoring stale statuses and those from the wrong node."""
    changes = []
    for id, (node_id, status) in batch.items():
        task = view.get(Task, id)
        if task is not None and task.node_id == node_id and is_newer_status(task.status, status):
            status = _correct_future_times(task.status, status, view.now)
            changes.append(PutObject(msgspec.structs.replace(task, status=_preserve_timestamps(task.status, status))))
    return changes


def _correct_future_times(old: TaskStatus, new: TaskStatus, now: datetime) -> TaskStatus:
    """Return `new` with the times of a node's clock that is or was ahead moved back, preserving the uptime."""
    if is_in_future(new.timestamp, now):
        offset = new.timestamp - now
        new = msgspec.structs.replace(new, timestamp=now, up_since=new.up_since and new.up_since - offset)
    if new.up_since and is_in_future(new.up_since, now):
        new = msgspec.structs.replace(new, up_since=old.up_since or new.timestamp)
    return new


def _preserve_timestamps(old: TaskStatus, new: TaskStatus) -> TaskStatus:
    """Return `new` with the timestamps of `old` if the state is unchanged, because a restarted worker no longer knows them."""
    if new.state != old.state:
        return new
    return msgspec.structs.replace(new, timestamp=old.timestamp, up_since=old.up_since or new.up_since)


def is_newer_status(old: TaskStatus, new: TaskStatus) -> bool:
    """Return whether `new` is a later state reported by a worker, or adds information about the same state."""
    if new.state.order <= TaskState.ASSIGNED.order:
        return False
    if new.state == old.state:
        return _preserve_timestamps(old, new) != old  # a restarted worker resends every status
    return new.state.order > old.state.order and not old.state.terminal
