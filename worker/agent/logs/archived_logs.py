"""Reads the archived logs that a manager selects as one stream, in timestamp order."""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import AsyncGenerator, Callable, Collection, Iterable
from datetime import datetime
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from common.protocol.log_details import format_task_details
from common.protocol.wire import ArchiveSelector, LogRequest
from worker.engine.container.log_archive import ArchivedLog, ArchivedTask, TaskLogArchive
from worker.runtime.base import LogLine, LogReader

LogLines = AsyncGenerator[LogLine, None]


async def read_archived_logs(
    archive: TaskLogArchive,
    open_log: Callable[[Path], LogReader],
    request: LogRequest,
    removed_previews: Collection[str] = (),
) -> LogLines:
    """Yield the requested lines, each prefixed with the details of its task and a space."""

    async def read(archived: ArchivedLog) -> LogLines:
        task = archived.task
        prefix = f"{format_task_details(task.node_id, task.service_id, task.id, task.name)} ".encode()
        lines = open_log(archived.path).read(
            tail=request.tail, since=request.since, until=request.until, pattern=request.pattern
        )
        async for line in lines:
            yield replace(line, data=prefix + line.data)

    logs = [
        archived
        for archived in await asyncio.to_thread(archive.list_logs)
        if _is_requested(archived.task, request) and archived.task.preview_id not in removed_previews
    ]
    async for line in merge_logs((archived.task.created, read(archived)) for archived in logs):
        yield line


def _is_requested(task: ArchivedTask, request: LogRequest) -> bool:
    selector = request.archive or ArchiveSelector()
    return (
        task.node_id == selector.node_id  # not from a cluster that this host has left
        and selector.includes(task.stack, task.service_name)
        and (request.since is None or request.since <= task.archived)
        and (request.until is None or task.created <= request.until)
    )


async def merge_logs(logs: Iterable[tuple[datetime, LogLines]]) -> LogLines:
    """Merge logs, given with the times at which they begin.

    A log is not opened before the merge reaches its beginning, so only logs that overlap in time are open together.
    """
    unopened = deque(sorted(logs, key=lambda log: log[0]))
    heads: list[tuple[int, int, LogLine, LogLines]] = []  # the next line of each open log
    sequence = count()

    async def advance(lines: LogLines) -> None:
        if (line := await anext(lines, None)) is not None:
            heapq.heappush(heads, (line.nanos, next(sequence), line, lines))

    try:
        while unopened or heads:
            if unopened and (not heads or unopened[0][0] <= heads[0][2].time):
                await advance(unopened.popleft()[1])
            else:
                yield heads[0][2]
                await advance(heapq.heappop(heads)[3])
    finally:
        for *_, lines in heads:
            await lines.aclose()
