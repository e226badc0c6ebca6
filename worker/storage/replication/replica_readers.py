"""Lets backups read local replicas. Syncs wait while a replica is locked, but a promotion or a move interrupts the reader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

from common.clock import is_in_future
from common.errors import Unavailable
from worker.storage.replication.replica_store import ReplicaMetadata, VolumeReplicaStore


class VolumeReplicaReaders:
    def __init__(self, replica_store: VolumeReplicaStore) -> None:
        self._replica_store = replica_store
        self._cancel_scopes: dict[str, asyncio.Timeout] = {}

    @asynccontextmanager
    async def lock_for_reading(self, name: str, since: datetime) -> AsyncIterator[tuple[Path, ReplicaMetadata]]:
        """Lock the replica and yield its directory and metadata. Raises Unavailable if it is older than `since`, or if interrupted."""
        async with self._replica_store.locks[name]:
            metadata = await self._replica_store.replay_committed_syncs(name)
            if metadata is None or metadata.taken_at < since or is_in_future(metadata.taken_at, datetime.now(UTC)):
                raise Unavailable(f"the replica of volume {name} is incomplete or too old", ("volume", name))
            try:
                async with asyncio.timeout(None) as scope:
                    self._cancel_scopes[name] = scope
                    yield self._replica_store.data_dir(name), metadata
            except TimeoutError:
                if not scope.expired():
                    raise
                raise Unavailable(
                    f"reading the replica of volume {name} was interrupted because its placement changed",
                    ("volume", name),
                ) from None
            finally:
                del self._cancel_scopes[name]

    def interrupt_unless(self, is_free: Callable[[str], bool]) -> None:
        for name, scope in self._cancel_scopes.items():
            if not is_free(name) and not scope.expired():
                scope.reschedule(asyncio.get_running_loop().time())
