"""Implements linearizable reads on etcd.

Every frame also writes the head key, so a quorum read of that key's mod_revision gives the revision that this replica must reach.
Waiting readers share one quorum read, which always starts after the last of them arrived.
"""

from __future__ import annotations

import asyncio

import structlog

from common.errors import ShoalError, Unavailable
from manager.store.etcd.applier import EtcdLogApplier
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.keys import EtcdKeyLayout

log = structlog.get_logger()
PROBE_INTERVAL = 5.0  # seconds between liveness checks of the watch
MAX_WATCH_LAG = 2.0  # seconds before the watch switches to another etcd member


class EtcdReadBarriers:
    def __init__(self, client: EtcdClient, keys: EtcdKeyLayout, applier: EtcdLogApplier, timeout: float) -> None:
        self._client = client
        self._keys = keys
        self._applier = applier
        self._timeout = timeout
        self._readers: list[asyncio.Future[int]] = []
        self._wake = asyncio.Event()

    async def barrier(self) -> None:
        """See `ConsensusLog.barrier`."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._readers.append(future)
        self._wake.set()
        try:
            async with asyncio.timeout(self._timeout):
                await self._wait_for_revision(await future)
        except TimeoutError:
            raise Unavailable("timed out reading the latest committed state from etcd") from None

    async def run(self) -> None:
        """Serve waiting readers until cancelled. Raises ShoalError if etcd's revision went backward."""
        batch: list[asyncio.Future[int]] = []
        try:
            while True:
                await self._wake.wait()
                self._wake.clear()
                batch, self._readers = self._readers, []
                await self._read_head_revision(batch)
        finally:
            closed = Unavailable("cannot read the committed state: the log is closed")
            for future in (f for f in (*batch, *self._readers) if not f.done()):
                future.set_exception(closed)

    async def monitor_watch_lag(self) -> None:
        """Check periodically that the watch keeps up, until cancelled."""
        while True:
            await asyncio.sleep(PROBE_INTERVAL)
            try:
                await self.barrier()
            except Unavailable as error:
                log.warning("failed to read changes from etcd", error=error.message)

    async def _read_head_revision(self, readers: list[asyncio.Future[int]]) -> None:
        applied = self._applier.revision
        try:
            head = await self._client.range(self._keys.head)
        except Unavailable as error:
            for future in (f for f in readers if not f.done()):
                future.set_exception(error)
            return
        if head.header.revision < applied:
            raise ShoalError(
                f"etcd revision went back from {applied} to {head.header.revision}: etcd lost data or was restored; "
                "the manager will reload the store"
            )
        for future in (f for f in readers if not f.done()):
            future.set_result(head.first.mod_revision)

    async def _wait_for_revision(self, revision: int) -> None:
        try:
            async with asyncio.timeout(MAX_WATCH_LAG):
                await self._applier.wait_for_revision(revision)
        except TimeoutError:
            self._applier.restart_watch()
            await self._applier.wait_for_revision(revision)
