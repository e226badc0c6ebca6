"""Applies `tail` to each replica instead of each task.

Under Compose, a replica's log spans the restarts of its container, and starts again with each release. Here, each restart is a new
task. The current task therefore supplies the lines, and the tasks that it has restarted supply those that are still missing.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Task, TaskState
from common.protocol.wire import LogRequest
from manager.api.logs.log_reader import TaskLogReader
from manager.context import Context
from manager.state.tasks.slots import should_task_run
from manager.store.indices import base_slot_key

CountLines = Callable[[Task, int], Awaitable[int]]  # returns the length of a task's log, up to a limit


async def divide_tail(tasks: Iterable[Task], tail: int, count_lines: CountLines) -> dict[str, int]:
    """Return how many lines each task supplies, by ID. Tasks that supply none are omitted."""
    slots: defaultdict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        slots[base_slot_key(task)].append(task)  # across the runs of a job

    shares = await asyncio.gather(*(_divide_slot_tail(slot, tail, count_lines) for slot in slots.values()))
    return {id: lines for share in shares for id, lines in share.items()}


async def count_task_lines(context: Context, options: LogRequest, task: Task, limit: int) -> int:
    """Count an unreadable log as empty. The read that follows reports the error."""
    reader = TaskLogReader(partial(context.dispatcher.logs, task), replace(options, follow=False, tail=limit))
    count = 0
    with suppress(ShoalError):
        async for lines in reader.batches():
            count += len(lines)
    return count


async def _divide_slot_tail(slot: list[Task], tail: int, count_lines: CountLines) -> dict[str, int]:
    current, *earlier = sorted(slot, key=lambda task: (should_task_run(task), task.created_at), reverse=True)
    shares = {current.id: tail}
    newer = current
    for task in earlier:
        if task.spec_version != current.spec_version and task.status.state is not TaskState.FAILED:
            break
        tail -= await count_lines(newer, tail)
        if tail <= 0:
            break
        shares[task.id] = tail
        newer = task
    return shares
