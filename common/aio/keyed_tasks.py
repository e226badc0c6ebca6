"""Runs at most one task per key."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Hashable
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)


class KeyedTasks(Generic[K]):
    """A table of the tasks in `group` that run `work(key)`. A key leaves the table when its task finishes or is canceled."""

    def __init__(self, group: asyncio.TaskGroup, name: str, work: Callable[[K], Coroutine[None, None, None]]) -> None:
        self._group = group
        self._name = name
        self._work = work
        self._tasks: dict[K, asyncio.Task[None]] = {}

    def start(self, key: K) -> None:
        """Start the key's task, unless it is running."""
        if key not in self._tasks or self._tasks[key].done():
            task = self._tasks[key] = self._group.create_task(self._work(key), name=f"{self._name} {key}")
            task.add_done_callback(lambda _: self._tasks.pop(key) if self._tasks.get(key) is task else None)

    def cancel(self, key: K) -> None:
        if (task := self._tasks.pop(key, None)) is not None:
            task.cancel()

    def set_keys(self, keys: Collection[K]) -> None:
        """Start a task for each of `keys` that has none, and cancel the tasks of all other keys."""
        for key in self._tasks.keys() - keys:
            self.cancel(key)
        for key in keys:
            self.start(key)
