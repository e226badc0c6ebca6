"""Follows a stop that takes long: reports it, and ends it when the managers say so. manager/state/services/finishing.py has the rules."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime

from common.compose.runtime_policy import runtime_policy
from common.errors import ShoalError
from common.model import Task
from common.model.finishing import (
    DEFAULT_GRACE_PERIOD,
    OVERLAP_DELAY,
    Finishing,
    can_outlast_overlap_delay,
    grace_period,
)
from worker.agent.base import TaskContainerHost

POLL_INTERVAL = 0.5  # seconds
STREAM_CLOSE_TIME = 3.0  # seconds after the grace period in which the proxies close a task's streams
MAX_REPORT_DELAY = 60.0  # seconds; with a longer grace period, a task with only streams counts as finishing too


class FinishingWatcher:
    """Watches one stopping task. `find_task` returns its latest assignment, and `report` records its state."""

    def __init__(self, find_task: Callable[[], Task | None], report: Callable[[Finishing], None]) -> None:
        self._find_task = find_task
        self._report = report

    async def wait_for_request_deadline(self) -> None:
        """Return once the time that the managers have granted is over. Without a grant, never return.

        The deadline is a date, so that a restart of the daemon does not extend it.
        """
        clock = asyncio.get_running_loop().time
        started_at = clock()
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            task = self._find_task()
            if task is None or task.request_deadlines is None:
                continue

            elapsed = clock() - started_at
            grace = grace_period(task.spec).total_seconds()
            is_over = datetime.now(UTC) >= task.request_deadlines.requests
            if is_over and elapsed >= min(grace, DEFAULT_GRACE_PERIOD.total_seconds()):
                return
            if elapsed >= min(grace, MAX_REPORT_DELAY) + STREAM_CLOSE_TIME:
                self._report(Finishing.REQUESTS)

    async def watch_work(self, host: TaskContainerHost) -> None:
        """Report a task that outlasts OVERLAP_DELAY after its stop signal, and kill it if it is displaced. Cancel this at its exit."""
        task = self._find_task()
        if task is None or not _may_finish_work(task):
            return
        while not host.has_stop_signal(task.id):  # noqa: ASYNC110 (its hooks run first, and there is no event)
            await asyncio.sleep(POLL_INTERVAL)
        await asyncio.sleep(OVERLAP_DELAY.total_seconds())

        has_room = False
        while True:
            task = self._find_task() or task
            if task.displaced:
                with suppress(ShoalError, OSError):  # it has just exited
                    await host.kill(task.id)
            elif not has_room:
                has_room = await host.has_memory_for_replacements()
                self._report(Finishing.WORK if has_room else Finishing.WORK_WITHOUT_ROOM)
            await asyncio.sleep(POLL_INTERVAL)


def _may_finish_work(task: Task) -> bool:
    return runtime_policy(task.service_annotations).guards_updates and can_outlast_overlap_delay(task.spec)
