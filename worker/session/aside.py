"""Tasks' containers that users stop or restart: as when managers do it, nothing leads to them then, and the service's own commands run."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from common.errors import ShoalError
from worker.engine.container.container import Container
from worker.session.hooks import LifecycleHooks


class ManualStops:
    def __init__(self, hooks: LifecycleHooks) -> None:
        self._hooks = hooks
        self._in_progress: list[str] = []  # containers' ids, as often as they are being stopped or restarted

    def __contains__(self, container: Container) -> bool:
        return container.id in self._in_progress

    @asynccontextmanager
    async def stopping(self, container: Container, lead: Callable[[Container], Awaitable[None]]) -> AsyncIterator[None]:
        """For as long as a stop or restart takes. `lead` returns once connections are led to the container, or no longer, as it looks now.
        Raises ShoalError where one of the service's commands fails."""
        self._in_progress.append(container.id)
        try:
            await lead(container)
            await self._hooks.run_manual_pre_stop(container)
            yield
            if self._hooks.is_post_start_pending(container):
                await self._hooks.run_post_start(container)
        finally:
            self._in_progress.remove(container.id)
            if container.running:
                await lead(container)
        if container.running and (problem := self._hooks.get_failure(container)):
            raise ShoalError(problem, ("container", container.id))
