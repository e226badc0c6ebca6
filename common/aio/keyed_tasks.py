"""Runs at most one task per key."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Hashable, Iterator
from typing import Generic, TypeVar, TypeVarTuple

K = TypeVar("K", bound=Hashable)
Args = TypeVarTuple("Args")


class KeyedTasks(Generic[K, *Args]):
    """A table of the tasks that run `work(key, *args)`. A key leaves the table when its task finishes or is canceled."""

    def __init__(self, name: str, work: Callable[[K, *Args], Coroutine[None, None, None]]) -> None:
        self._name = name
        self._work = work
        self._tasks: dict[K, asyncio.Task[None]] = {}

    def __contains__(self, key: K) -> bool:
        return key in self._tasks and not self._tasks[key].done()

    def __iter__(self) -> Iterator[K]:
        return (key for key in self._tasks if key in self)

    def start(self, group: asyncio.TaskGroup, key: K, *args: *Args) -> None:
        """Start the key's task in `group`, unless it is running."""
        if key not in self:
            task = self._tasks[key] = group.create_task(self._work(key, *args), name=f"{self._name} {key}")
            task.add_done_callback(lambda _: self._tasks.pop(key) if self._tasks.get(key) is task else None)

    def cancel(self, *keys: K) -> None:
        for key in keys:
            if (task := self._tasks.pop(key, None)) is not None:
                task.cancel()

    def set_keys(self, group: asyncio.TaskGroup, keys: Collection[K], *args: *Args) -> None:
        """Start a task for each of `keys` that has none, and cancel the tasks of all other keys."""
        self.cancel(*self._tasks.keys() - keys)
        for key in keys:
            self.start(group, key, *args)
