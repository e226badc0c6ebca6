"""Reports the tasks that count as ready but are still loading their application.

Gunicorn opens its port before it imports any code, and a queue worker has no port at all. A broken release of either may take longer to
crash than an update's trial lasts, so the trial waits until the task is idle for the first time (manager/loops/updates/rollout.py). The
report does not affect load balancing, and a task that loads quickly causes no extra status update.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

CHECK_INTERVAL = 0.5  # seconds


class LoadingWatcher:
    """Checks the tasks that `list_tasks` returns in rounds, and passes each result to `report`. It is idle while there are none."""

    def __init__(
        self,
        list_tasks: Callable[[], Iterable[str]],
        is_busy: Callable[[str], Awaitable[bool]],
        report: Callable[[str, bool], None],
    ) -> None:
        self._list_tasks = list_tasks
        self._is_busy = is_busy
        self._report = report
        self._needs_check = asyncio.Event()

    def wake(self) -> None:
        self._needs_check.set()

    async def run(self) -> None:
        while True:
            await self._needs_check.wait()
            await asyncio.sleep(CHECK_INTERVAL)

            self._needs_check.clear()
            for task_id in self._list_tasks():
                self._needs_check.set()
                self._report(task_id, await self._is_busy(task_id))
