"""Reads the archived logs that a manager selects as one stream, in timestamp order."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterable
from contextlib import aclosing
from pathlib import Path

from common.log_buffer import LogBuffer, pop_merged_lines
from common.protocol.log_details import format_task_details
from common.protocol.wire import ArchiveSelector, LogRequest
from worker.agent.logs.requested_lines import read_requested_lines, to_nanos
from worker.engine.container.log_archive import ArchivedLog, ArchivedTask, TaskLogArchive
from worker.runtime.base import LogBatches, LogLine, LogReader


async def read_archived_logs(
    archive: TaskLogArchive,
    open_log: Callable[[Path], LogReader],
    request: LogRequest,
    removed_previews: Collection[str] = (),
) -> LogBatches:
    """Yield the requested lines, each prefixed with the details of its task and a space."""

    async def read(archived: ArchivedLog) -> LogBatches:
        task = archived.task
        prefix = f"{format_task_details(task.node_id, task.service_id, task.id, task.name)} ".encode()
        async with aclosing(read_requested_lines(open_log(archived.path), request)) as batches:
            async for batch in batches:
                yield [LogLine(line.nanos, line.stream, prefix + line.data) for line in batch]

    logs = [
        archived
        for archived in await asyncio.to_thread(archive.list_logs)
        if _is_requested(archived.task, request) and archived.task.preview_id not in removed_previews
    ]
    async with aclosing(merge_logs((to_nanos(archived.task.created), read(archived)) for archived in logs)) as batches:
        async for batch in batches:
            yield batch


def _is_requested(task: ArchivedTask, request: LogRequest) -> bool:
    selector = request.archive or ArchiveSelector()
    return (
        task.node_id == selector.node_id  # not from a cluster that this host has left
        and selector.includes(task.stack, task.service_name)
        and (request.since is None or request.since <= task.archived)
        and (request.until is None or task.created <= request.until)
    )


async def merge_logs(logs: Iterable[tuple[int, LogBatches]]) -> LogBatches:
    """Merge logs, given with the times at which they begin, in nanoseconds.

    A log is not opened before the merge reaches its beginning, so only logs that overlap in time are open together.
    """
    unopened = deque(sorted(logs, key=lambda log: log[0]))
    buffers: dict[LogBatches, LogBuffer[int, LogLine]] = {}  # of the open logs

    async def refill(log: LogBatches) -> None:
        if batch := await anext(log, None):
            buffers.setdefault(log, LogBuffer()).extend([line.nanos for line in batch], batch)
        else:
            buffers.pop(log, None)

    try:
        while unopened or buffers:
            until = min((buffer.times[-1] for buffer in buffers.values()), default=None)
            if unopened and (until is None or unopened[0][0] <= until):
                await refill(unopened.popleft()[1])
                continue

            yield pop_merged_lines(buffers.values(), until)
            for log in [log for log, buffer in buffers.items() if not buffer.lines]:
                await refill(log)
    finally:
        for log in buffers:
            await log.aclose()
