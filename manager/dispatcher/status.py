"""What workers report goes into the store: task statuses, forward only, in batches that wait for the commit before."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import islice

import msgspec
import structlog

from common.errors import NoSpace, Unavailable, VersionConflict
from common.model import Task, TaskState, TaskStatus
from common.moves import ChangeSignal
from common.wire import TaskUpdate
from manager.dispatcher.bounds import truncate_status
from manager.dispatcher.readiness import ManagerReadiness
from manager.state.slots import FAILURE_STATES
from manager.store.base import Put, Store, View

log = structlog.get_logger()
BATCH_SIZE = 500  # tasks in one commit
COMMIT_FAILURE_REASON = "this manager cannot commit what its nodes report"
COMMIT_RETRY_DELAY = 0.5  # seconds before the next try where no quorum answers, or the disk is full


class StatusWriter:
    """Bounded by the number of tasks: a later status of a task replaces an earlier one that is not committed."""

    def __init__(self, store: Store, readiness: ManagerReadiness) -> None:
        self._store = store
        self._readiness = readiness
        self._pending: dict[str, tuple[str, TaskStatus]] = {}  # task → (node that says so, status)
        self._has_pending = asyncio.Event()
        self._in_flight: Collection[str] = ()  # tasks
        self._progress = ChangeSignal()
        self.failed_task_counts: Counter[str] = Counter()  # tasks by service, as far as this manager was told

    def put(self, node_id: str, updates: Sequence[TaskUpdate]) -> None:
        for update in updates:
            self._pending[update.task_id] = (node_id, truncate_status(update.status))
        self._has_pending.set()

    async def flush(self) -> None:
        """Return once all is committed that was put before this call."""
        asked = {*self._pending, *self._in_flight}
        await self._progress.wait_until(lambda: asked.isdisjoint(self._pending) and asked.isdisjoint(self._in_flight))

    async def run(self) -> None:
        while True:
            await self._has_pending.wait()
            batch = {id: self._pending.pop(id) for id in [*islice(self._pending, BATCH_SIZE)]}
            if not self._pending:
                self._has_pending.clear()
            self._in_flight = batch.keys()
            await self._commit(batch)
            self._in_flight = ()
            self._progress.notify()

    async def _commit(self, batch: Mapping[str, tuple[str, TaskStatus]]) -> None:
        """Loops change the same tasks: a conflict means smaller batches on a fresh view, down to single tasks."""
        pieces = [dict(batch)]
        while pieces:
            piece = pieces.pop()
            wanted = status_changes(self._store.view(), piece)
            try:
                await self._store.commit(wanted)
            except VersionConflict:
                items = list(piece.items())
                middle = (len(items) + 1) // 2
                pieces += [dict(half) for half in (items[:middle], items[middle:]) if half]
            except (Unavailable, NoSpace):
                self._readiness.report_failure(COMMIT_FAILURE_REASON)
                pieces.append(piece)
                await asyncio.sleep(COMMIT_RETRY_DELAY)
            else:
                self._readiness.clear_failure(COMMIT_FAILURE_REASON)
                self._record_failures(wanted)

    def _record_failures(self, written: Sequence[Put]) -> None:
        """A task that failed is news for whoever reads the cluster's logs or numbers."""
        failed = (task for task in (put.object for put in written) if isinstance(task, Task) and _has_failed(task))
        for task in failed:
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


def status_changes(view: View, batch: Mapping[str, tuple[str, TaskStatus]]) -> list[Put]:
    """The tasks that these statuses change: those of the node that reports, never backwards, never after the end."""
    found = []
    for id, (node_id, status) in batch.items():
        task = view.get(Task, id)
        if task is not None and task.node_id == node_id and is_newer_status(task.status, status):
            found.append(Put(msgspec.structs.replace(task, status=_preserve_timestamps(task.status, status))))
    return found


def _preserve_timestamps(old: TaskStatus, new: TaskStatus) -> TaskStatus:
    """`new` with the times of `old` where the state is the same: a worker that starts anew has forgotten when that began."""
    if new.state != old.state:
        return new
    return msgspec.structs.replace(new, timestamp=old.timestamp, up_since=old.up_since or new.up_since)


def is_newer_status(old: TaskStatus, new: TaskStatus) -> bool:
    """True where `new` is news from a worker: a later state, or more about the same one."""
    if new.state.order <= TaskState.ASSIGNED.order:
        return False
    if new.state == old.state:
        return _preserve_timestamps(old, new) != old  # a worker that starts anew tells all again
    return new.state.order > old.state.order and not old.state.terminal
