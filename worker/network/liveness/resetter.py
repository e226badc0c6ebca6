"""Resets this node's connections to lost tasks, so that their clients reconnect."""

from __future__ import annotations

import asyncio
import time

from common.protocol.wire import Assignments
from worker.network.liveness.connections import TaskConnections
from worker.network.liveness.losses import PeerLosses

SWEEP_INTERVAL = 1.0  # seconds; the tasks that exit in this time share one scan of the namespaces


class ConnectionResetter:
    def __init__(self, connections: TaskConnections) -> None:
        self._connections = connections
        self._losses = PeerLosses()
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._losses.update(assignments, time.monotonic())
        self._changed.set()

    async def run(self) -> None:
        while True:
            while self._losses.has_pending:
                await self._sweep()
                await asyncio.sleep(SWEEP_INTERVAL)
            await self._changed.wait()
            self._changed.clear()

    async def _sweep(self) -> None:
        certain = self._losses.take_released() + self._losses.take_lost((), time.monotonic())
        await self._connections.reset(certain)

        unreachable = await self._connections.find_unreachable(self._losses.find_suspects(time.monotonic()))
        await self._connections.reset(self._losses.take_lost(unreachable, time.monotonic()))
