"""Implements an in-memory log for unit tests and simulation. It keeps its entries across runs and is always the leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from common.errors import Unavailable
from manager.store.log import ReplicatedStateMachine, not_leader_error


class InMemoryConsensusLog:
    """Holds the entries since the last snapshot, which is taken every `snapshot_every` entries (0 for never)."""

    def __init__(self, *, snapshot_every: int = 0) -> None:
        self._snapshot_every = snapshot_every
        self._snapshot: tuple[int, bytes] | None = None
        self._entries: list[bytes] = []
        self._machine: ReplicatedStateMachine | None = None

    @asynccontextmanager
    async def run(self, machine: ReplicatedStateMachine) -> AsyncIterator[None]:
        if self._snapshot is not None:
            machine.restore(*self._snapshot)
        for index, data in enumerate(self._entries, self._snapshot_index + 1):
            machine.apply(index, data)
        self._machine = machine
        try:
            yield
        finally:
            self._machine = None

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        if self._machine is None:
            raise Unavailable("cannot commit changes: the log is closed")
        self._entries.append(data)
        index = self._snapshot_index + len(self._entries)
        error = self._machine.apply(index, data)
        self._compact(index)
        await asyncio.sleep(0)
        if error is not None:
            raise error
        return index

    async def barrier(self) -> None:
        if self._machine is None:
            raise Unavailable("cannot read the committed state: the log is closed")

    async def check_available(self, timeout: float) -> None:
        await self.barrier()

    def is_leader(self) -> bool:
        return self._machine is not None

    def term(self) -> int:
        return int(self.is_leader())

    async def confirm_leadership(self) -> int:
        await self.barrier()
        if not self.term():
            raise not_leader_error()
        return self.term()

    async def wait_for_leadership(self, wanted: bool) -> None:
        await asyncio.sleep(0)
        if self.is_leader() is not wanted:
            await asyncio.get_running_loop().create_future()

    @property
    def _snapshot_index(self) -> int:
        return self._snapshot[0] if self._snapshot else 0

    def _compact(self, index: int) -> None:
        if self._machine is not None and self._snapshot_every and len(self._entries) >= self._snapshot_every:
            self._snapshot = (index, self._machine.snapshot()())
            self._entries.clear()
