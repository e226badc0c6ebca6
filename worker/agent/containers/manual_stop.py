"""Drains connections and runs the service's hooks when a user stops or restarts a task's container, as for any stop."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Protocol

from common.errors import ShoalError
from worker.agent.base import ObservedContainer
from worker.agent.containers.hooks import LifecycleHooks
from worker.engine.container.container import Container


class TaskDrainer(Protocol):
    """Takes a task out of load balancing. See TaskAgent for the methods."""

    async def report_and_drain(self, task_id: str, observed: ObservedContainer) -> None: ...

    async def wait_for_requests(self, task_id: str, timeout: int | None) -> None: ...


class ManualStopHandler:
    def __init__(self, hooks: LifecycleHooks) -> None:
        self._hooks = hooks
        self._in_progress: list[str] = []  # container IDs, once per stop or restart in progress

    def __contains__(self, container: Container) -> bool:
        return container.id in self._in_progress

    @asynccontextmanager
    async def wrap_stop(
        self, container: Container, report: Callable[[], Awaitable[None]], wait_idle: Callable[[], Awaitable[None]]
    ) -> AsyncIterator[None]:
        """Wrap a stop or restart. Raises ShoalError if a hook fails.

        `report` reports the container's current state and waits until load balancing reflects it. `wait_idle` waits for the
        requests in progress.
        """
        self._in_progress.append(container.id)
        try:
            await report()
            await wait_idle()
            await self._hooks.run_manual_pre_stop(container)
            yield
            if self._hooks.is_post_start_pending(container):
                await self._hooks.run_post_start(container)
        finally:
            self._in_progress.remove(container.id)
            if container.running:
                await report()
        if container.running and (error := self._hooks.get_failure(container)):
            raise ShoalError(error, ("container", container.id))
