"""Waits until all nodes have applied endpoint changes, so that no node routes new connections to a task that is about to stop or restart.

Workers acknowledge each message that changes service endpoints once they have programmed it (wire.EndpointsApplied). A node that
is about to stop tasks sends wire.Drain. It gets a response when every node with a session, on any manager, has acknowledged
everything committed before the request. The wait ends after DRAIN_TIMEOUT, so that a hung or partitioned node cannot block the
others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress

import structlog

from common.aio.change_signal import ChangeSignal
from common.aio.singleflight import Singleflight
from common.model import Node
from manager.store.base import Store

RECONNECT_POLL_INTERVAL = 0.1  # seconds between checks for nodes that have no session
DRAIN_TIMEOUT = 5.0  # seconds; enough for many busy nodes, and equal to the default heartbeat grace period

log = structlog.get_logger()


class EndpointAcks:
    """Tracks which endpoint updates one worker was sent and has acknowledged."""

    def __init__(self, has_unsent_changes: Callable[[], bool]) -> None:
        self._has_unsent_changes = has_unsent_changes
        self._progress = ChangeSignal()
        self._sent_sequence = self._applied_sequence = 0
        self.closed = False

    def record_sent(self, sequence: int = 0) -> None:
        """Record that the pending changes are being sent in message `sequence`. Pass 0 if no endpoint changed."""
        self._sent_sequence = max(self._sent_sequence, sequence)
        self._progress.notify()

    def record_applied(self, sequence: int) -> None:
        self._applied_sequence = sequence
        self._progress.notify()

    def close(self) -> None:
        """Record that the session has ended, which releases all waiters."""
        self.closed = True
        self._progress.notify()

    @property
    def is_behind(self) -> bool:
        return not self.closed and (self._has_unsent_changes() or self._applied_sequence < self._sent_sequence)

    async def wait_until_applied(self) -> None:
        """Wait until the worker has applied all changes known so far, or its session has ended."""
        await self._progress.wait_until(lambda: self.closed or not self._has_unsent_changes())
        sent = self._sent_sequence
        await self._progress.wait_until(lambda: self.closed or self._applied_sequence >= sent)


class EndpointDrainBarrier:
    """Waits for the nodes of all managers to apply endpoint changes.

    `endpoint_acks` returns the trackers of this manager's sessions by node ID. `wait_remote` calls `wait_for_local_nodes` on all
    other managers. `flush_statuses` waits until the statuses reported to this manager are committed.
    """

    def __init__(
        self,
        store: Store,
        endpoint_acks: Callable[[], Mapping[str, EndpointAcks]],
        wait_remote: Callable[[int], Awaitable[Collection[str]]],
        flush_statuses: Callable[[], Awaitable[None]],
    ) -> None:
        self._store = store
        self._flush_statuses = flush_statuses
        self._endpoint_acks = endpoint_acks
        self._wait_for_remote_nodes = wait_remote
        self._rounds = Singleflight(self._wait_for_ready_nodes)
        self._progress = ChangeSignal()
        self._dispatched_revision = store.view().revision

    def record_dispatched(self, revision: int) -> None:
        """Record that all changes up to `revision` have been marked dirty for the affected nodes."""
        self._dispatched_revision = revision
        self._progress.notify()

    async def wait_for_cluster(self) -> None:
        """Wait until all nodes have applied everything that was committed, or reported by a node, before this call."""
        await self._rounds.wait_for_fresh_run()

    async def wait_for_local_nodes(self, revision: int) -> list[str]:
        """Wait up to DRAIN_TIMEOUT for this manager's nodes to apply `revision`, and return the IDs of those still connected."""
        trackers: dict[str, EndpointAcks] = {}
        try:
            async with asyncio.timeout(DRAIN_TIMEOUT):
                await self._progress.wait_until(lambda: self._dispatched_revision >= revision)
                trackers = {**self._endpoint_acks()}
                await asyncio.gather(*(acks.wait_until_applied() for acks in trackers.values()))
        except TimeoutError:
            late = [node_id for node_id, acks in trackers.items() if acks.is_behind]
            log.warning(
                "timed out waiting for nodes to apply endpoint changes, stopping tasks anyway",
                seconds=DRAIN_TIMEOUT,
                nodes=late,
            )
        return [node_id for node_id, acks in trackers.items() if not acks.closed]

    async def _wait_for_ready_nodes(self) -> None:
        """Wait for every ready node, including those that are reconnecting to another manager."""
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                await self._flush_statuses()
                view = self._store.view()
                missing = {node.id for node in view.all(Node) if node.status.state == "ready"}
                while missing:
                    local, remote = await asyncio.gather(
                        self.wait_for_local_nodes(view.revision), self._wait_for_remote_nodes(view.revision)
                    )
                    missing -= {*local, *remote}
                    if missing:
                        await asyncio.sleep(RECONNECT_POLL_INTERVAL)
