"""Sends snapshots to followers, each in a separate task so that it blocks nothing else."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from common.aio.keyed_tasks import KeyedTasks
from common.errors import Unavailable
from manager.store.raft.core import InstallSnapshot, RaftCore
from manager.store.raft.storage import RaftStorage
from manager.store.raft.transport import RaftTransport


class SnapshotSender:
    """Runs snapshot transfers. `wake` notifies the driver when one finishes."""

    def __init__(
        self, core: RaftCore, storage: RaftStorage, transport: RaftTransport, wake: Callable[[], None]
    ) -> None:
        self._core = core
        self._storage = storage
        self._transport = transport
        self._wake = wake
        self._transfers = KeyedTasks("snapshot for", self._send)

    def start(self, group: asyncio.TaskGroup, message: InstallSnapshot) -> None:
        """Send the newest snapshot to `message.to`, unless a transfer to that member is already in progress."""
        self._transfers.start(group, message.to, message)

    def is_sending_to(self, id: str) -> bool:
        return id in self._transfers

    def stop(self) -> None:
        self._transfers.cancel(*self._transfers)

    def tick(self) -> None:
        for id in self._transfers:
            self._core.report_snapshot_progress(id)

    async def _send(self, id: str, message: InstallSnapshot) -> None:
        try:
            snapshot, data = await asyncio.to_thread(self._storage.open_snapshot)
            await self._transport.send_snapshot(msgspec.structs.replace(message, snapshot=snapshot), data)
        except Unavailable:
            self._core.report_snapshot_failure(id)
        finally:
            self._wake()
