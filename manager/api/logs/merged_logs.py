"""Merges the logs of several tasks, and the archived logs of several nodes, into one stream."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from datetime import UTC, datetime
from functools import partial

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Task, TaskState
from common.protocol.log_details import format_task_details
from common.protocol.wire import ArchiveSelector, LogRequest
from manager.api.logs.log_format import TaskLogFormat
from manager.api.logs.log_merge import IDLE_LOG_TIMEOUT, LogMerger
from manager.api.logs.log_reader import Line, TaskLogReader
from manager.api.logs.replica_tail import count_task_lines, divide_tail
from manager.context import Context
from manager.state.tasks.slots import group_by_slot
from manager.store.base import CommitEvent

STDERR = 2
SEARCH_IDLE_TIMEOUT = 30.0  # seconds; a node sends nothing while it scans lines that do not match
_STARTED_STATES = (TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE, TaskState.FAILED)


class MergedTaskLogs:
    """Merges logs in timestamp order, including those of new tasks that `new_task_filter` accepts."""

    def __init__(
        self,
        context: Context,
        options: LogRequest,
        log_format: TaskLogFormat,
        new_task_filter: Callable[[Task], bool] | None,
    ) -> None:
        self._context = context
        self._options = options
        self._format = log_format
        self._new_task_filter = new_task_filter
        is_search = bool(options.pattern) and not options.follow
        self._merger = LogMerger(SEARCH_IDLE_TIMEOUT if is_search else IDLE_LOG_TIMEOUT)
        self._started_task_ids: set[str] = set()

    async def chunks(
        self, tasks: list[Task], archives: Sequence[ArchiveSelector] = (), *, tails_replicas: bool = False
    ) -> AsyncGenerator[bytes, None]:
        """Yield the encoded lines, many at a time. With `tails_replicas`, the tasks of a slot share one `tail`."""
        events = self._context.store.watch()
        tails = await self._choose_tails(tasks, tails_replicas)
        try:
            async with asyncio.TaskGroup() as group:
                readers = [
                    self._start_reader(group, task, replace(self._options, tail=tails.get(task.id, 0)))
                    for task in tasks
                ]
                readers += [self._start_archive_reader(group, archive) for archive in archives]
                if self._new_task_filter:
                    readers.append(
                        group.create_task(
                            self._watch_new_tasks(group, events, self._new_task_filter), name="watch new tasks"
                        )
                    )
                while self._new_task_filter or not self._merger.is_finished:
                    if lines := await self._merger.pop_oldest_lines():
                        yield b"".join(lines)
                for reader in readers:
                    reader.cancel()
        except* GeneratorExit:  # the client disconnected during a yield
            pass

    async def _choose_tails(self, tasks: list[Task], tails_replicas: bool) -> Mapping[str, int]:
        if tails_replicas and self._options.tail > 0:
            return await divide_tail(tasks, self._options.tail, partial(count_task_lines, self._context, self._options))
        return {task.id: self._options.tail for task in tasks}

    def _start_reader(self, group: asyncio.TaskGroup, task: Task, options: LogRequest) -> asyncio.Task[None]:
        self._started_task_ids.add(task.id)
        self._merger.register_log(task.id)
        return group.create_task(self._read(task, options), name=f"log of {task.id}")

    def _start_archive_reader(self, group: asyncio.TaskGroup, archive: ArchiveSelector) -> asyncio.Task[None]:
        """Read a node's archive, which is addressed like the log of a task that has the node's ID."""
        options = replace(self._options, follow=False, archive=archive)
        return self._start_reader(group, Task(id=archive.node_id, node_id=archive.node_id), options)

    async def _read(self, task: Task, options: LogRequest) -> None:
        ids = () if options.archive else (task.service_id, task.id)
        details = format_task_details(task.node_id, *ids).encode()
        reader = TaskLogReader(partial(self._context.dispatcher.logs, task), options)
        try:
            async with aclosing(reader.batches()) as batches:
                async for lines in batches:
                    if lines:
                        await self._add_lines(task, lines, None if options.archive else details)
                    else:
                        self._merger.mark_log_idle(task.id)
        except ShoalError as error:
            text = f"error from daemon in stream: {error.message}\n".encode()
            await self._add_lines(task, [(datetime.now(UTC), STDERR, text)], details)
        self._merger.mark_log_ended(task.id)

    async def _add_lines(self, task: Task, lines: list[Line], details: bytes | None) -> None:
        await self._merger.add(task.id, [time for time, _, _ in lines], self._format.encode(lines, details))

    async def _watch_new_tasks(
        self, group: asyncio.TaskGroup, events: AsyncIterator[CommitEvent], accepts: Callable[[Task], bool]
    ) -> None:
        async for event in events:
            for change in event.changes:
                task = change.after
                if isinstance(task, Task) and task.id not in self._started_task_ids and has_log(task) and accepts(task):
                    self._start_reader(group, task, replace(self._options, tail=-1))  # all of its lines are new


def has_log(task: Task) -> bool:
    return bool(task.node_id) and task.status.state.order >= TaskState.STARTING.order


def find_replaced_task_ids(tasks: Iterable[Task]) -> set[str]:
    """Return the IDs of the exited tasks whose slot has a newer task that has started."""
    replaced = set()
    for slot in group_by_slot(tasks).values():
        newest = max((position for position, task in enumerate(slot) if _has_started(task)), default=0)
        replaced |= {task.id for task in slot[:newest] if task.status.state.terminal}
    return replaced


def _has_started(task: Task) -> bool:
    return task.status.up_since is not None or task.status.state in _STARTED_STATES
