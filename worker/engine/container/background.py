"""Runs the engine's background tasks (exit watchers, restarts, health checks) in one TaskGroup.

Tasks spawned before `run()`, as during recovery, are queued until it starts. A ShoalError or OSError is logged with the task's
name. Any other exception ends `run()`, and with it the daemon.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

import structlog

from common.errors import ShoalError

log = structlog.get_logger()


class BackgroundTasks:
    def __init__(self) -> None:
        self._pending: list[tuple[str, Coroutine[Any, Any, None]]] = []
        self._group: asyncio.TaskGroup | None = None

    def spawn(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        if self._group is None:
            self._pending.append((name, work))
        else:
            self._group.create_task(_run_logging_errors(name, work), name=name)

    async def run(self) -> None:
        """Run until canceled."""
        async with asyncio.TaskGroup() as group:
            self._group = group
            queue, self._pending = self._pending, []
            for name, work in queue:
                self.spawn(name, work)
            try:
                await asyncio.Event().wait()
            finally:
                self._group = None

    def close(self) -> None:
        """Discard the tasks that never started."""
        queue, self._pending = self._pending, []
        for _, work in queue:
            work.close()


async def _run_logging_errors(name: str, work: Coroutine[Any, Any, None]) -> None:
    try:
        await work
    except (ShoalError, OSError) as error:
        log.warning("background task failed", work=name, error=str(error))
