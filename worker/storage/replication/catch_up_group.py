"""Owns the tasks in which a sync group's replicas catch up (catch_up.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence

from common.aio.keyed_tasks import KeyedTasks
from worker.storage.replication.catch_up import ReplicaCatchUp


class CatchUpGroup:
    """Runs at most one catch-up for each node. `create` takes its ID and the volume names. `run` must handle all errors."""

    def __init__(
        self,
        group: asyncio.TaskGroup,
        create: Callable[[str, Sequence[str]], ReplicaCatchUp],
        run: Callable[[ReplicaCatchUp], Awaitable[None]],
    ) -> None:
        self._group = group
        self._create = create
        self._run = run
        self._tasks = KeyedTasks("catch up replica", self._run_catch_up)
        self._catch_ups: dict[str, ReplicaCatchUp] = {}  # by node ID

    def start(self, node_id: str, names: Sequence[str]) -> None:
        if node_id not in self._tasks:
            self._catch_ups[node_id] = self._create(node_id, names)
            self._tasks.start(self._group, node_id)

    def retain(self, node_ids: Collection[str]) -> None:
        for node_id in self._catch_ups.keys() - node_ids:
            self._tasks.cancel(node_id)
            del self._catch_ups[node_id]

    def is_busy(self, node_id: str) -> bool:
        """Return whether syncs must leave the node out."""
        return node_id in self._tasks and not self._catch_ups[node_id].awaits_sync

    def awaiting_sync(self) -> dict[str, ReplicaCatchUp]:
        return {node_id: catch_up for node_id, catch_up in self._catch_ups.items() if catch_up.awaits_sync}

    async def _run_catch_up(self, node_id: str) -> None:
        await self._run(self._catch_ups[node_id])
