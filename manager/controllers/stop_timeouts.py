"""Kills the tasks that outlast the `--timeout` of a stop or a removal. Without one, workers apply the stop grace period."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import structlog

from common.errors import ShoalError
from common.model import Service, Task
from manager.controllers.runner import Controller
from manager.state.tasks.slots import is_task_stopped
from manager.store.base import ObjectChange, Store, StoreView

KILL_RETRY_DELAY = 2.0  # seconds
MAX_CONCURRENT_KILLS = 32

log = structlog.get_logger()


class StopTimeoutController(Controller):
    """The keys are service IDs. `kill` sends SIGKILL to a container on any node."""

    name = "stop timeouts"
    kinds = (Service,)
    max_concurrent = MAX_CONCURRENT_KILLS

    def __init__(self, store: Store, kill: Callable[[str], Awaitable[None]]) -> None:
        self._store = store
        self._kill = kill
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_KILLS)

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if service.stop]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        service = change.after
        return (service.id,) if isinstance(service, Service) and service.stop else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        service = view.get(Service, key)
        if service is None or not service.stopped or service.stop is None or service.stop.kill_at is None:
            return None
        if view.now < service.stop.kill_at:
            return (service.stop.kill_at - view.now).total_seconds()

        async with asyncio.TaskGroup() as group:
            for task in view.find(Task, "service", key):
                container = task.status.container_status
                if container and container.container_id and not is_task_stopped(view, task):
                    group.create_task(self._try_kill(container.container_id))
        return KILL_RETRY_DELAY

    async def _try_kill(self, container_id: str) -> None:
        try:
            async with self._slots:
                await self._kill(container_id)
        except ShoalError as error:  # usually, it has just exited
            log.debug("failed to kill container", container=container_id, reason=error.message)
