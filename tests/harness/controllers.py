"""Runs a controller step by step on a fake clock."""

from __future__ import annotations

from manager.controllers.runner import Controller, ControllerRunner
from manager.store.base import Store


class SteppedController:
    """Syncs a controller's keys on request, following the delays that the runner computes. It does not watch the store."""

    def __init__(self, store: Store, controller: Controller) -> None:
        self._store = store
        self._controller = controller
        self._runner = ControllerRunner(store, controller, lambda name, seconds: None)
        self._now = 0.0
        self._due_at: dict[str, float] = {}

    async def advance(self, seconds: float = 0) -> int:
        """Advance the clock, sync the keys that are due, and return how many there were."""
        self._now += seconds
        due = [key for key in self._controller.start(self._store.view()) if self._due_at.get(key, 0) <= self._now]
        for key in due:
            delay = await self._runner.sync(key)
            self._due_at[key] = float("inf") if delay is None else self._now + delay
        return len(due)
