"""Copies that are read on this node, as they are saved: each stays as it is meanwhile, unless it has to become the volume."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path

from common.errors import Unavailable
from worker.copies.shelf import ReplicaStore


class ReplicaReaders:
    def __init__(self, shelf: ReplicaStore) -> None:
        self._replica_store = shelf
        self._cancel_scopes: dict[str, asyncio.Timeout] = {}

    @asynccontextmanager
    async def open(self, name: str, since: datetime) -> AsyncIterator[Path]:
        """The copy's folder. Raises Unavailable where it is from before `since`, and out of the block when it is needed for more."""
        async with self._replica_store.locks[name]:
            kept = await self._replica_store.prepare_for_sync(name)
            if kept is None or kept.taken < since:
                raise Unavailable(f"the copy of volume {name} is too old", ("volume", name))
            try:
                async with asyncio.timeout(None) as limit:
                    self._cancel_scopes[name] = limit
                    yield self._replica_store.data_dir(name)
            except TimeoutError:
                if not limit.expired():
                    raise
                raise Unavailable(f"the copy of volume {name} is needed for a task", ("volume", name)) from None
            finally:
                del self._cancel_scopes[name]

    def interrupt_unless(self, is_free: Callable[[str], bool]) -> None:
        """Those that may not be read any more."""
        for name, limit in self._cancel_scopes.items():
            if not is_free(name) and not limit.expired():
                limit.reschedule(asyncio.get_running_loop().time())
