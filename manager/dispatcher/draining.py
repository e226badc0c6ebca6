"""Whether all nodes have done what they were told about services: before that, a task that leaves its service, or is restarted in its
place, must not be stopped, because some node might still lead new connections to it.

Workers confirm each message that changes services' endpoints once they have programmed it (wire.EndpointsApplied). A node
that is about to stop tasks asks (wire.Drain), and is answered when every node with a session, whichever manager it is with, has
confirmed all that was committed before; or after LIMIT, because a node that hangs or is cut off must not hold up the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress

import structlog

from common.model import Node
from common.moves import ChangeSignal
from common.singleflight import Singleflight
from manager.store.base import Store

RECONNECT_POLL_INTERVAL = 0.1  # seconds until nodes without a session are looked for again
DRAIN_TIMEOUT = (
    5.0  # seconds; longer than it takes to tell many busy nodes, and as long as a silent one counts as alive
)

log = structlog.get_logger()


class EndpointAcks:
    """What one worker is told of services' endpoints. `owes`: whether something changed that it was not told yet."""

    def __init__(self, owes: Callable[[], bool]) -> None:
        self._has_unsent_changes = owes
        self._progress = ChangeSignal()
        self._sent_sequence = self._applied_sequence = 0
        self.closed = False

    def record_sent(self, sequence: int = 0) -> None:
        """What was owed is being sent with this message; 0: it was nothing new."""
        self._sent_sequence = max(self._sent_sequence, sequence)
        self._progress.notify()

    def record_applied(self, sequence: int) -> None:
        self._applied_sequence = sequence
        self._progress.notify()

    def close(self) -> None:
        """The session is over: nothing more will be heard."""
        self.closed = True
        self._progress.notify()

    @property
    def is_behind(self) -> bool:
        return not self.closed and (self._has_unsent_changes() or self._applied_sequence < self._sent_sequence)

    async def wait_until_applied(self) -> None:
        """Return once the worker has done all that is known now, or its session is over."""
        await self._progress.wait_until(lambda: self.closed or not self._has_unsent_changes())
        told = self._sent_sequence
        await self._progress.wait_until(lambda: self.closed or self._applied_sequence >= told)


class DrainBarrier:
    """`tellings`: by node, of all sessions with this manager; `others` asks all other managers for `here`; `written` returns once what this
    manager was told by nodes is committed."""

    def __init__(
        self,
        store: Store,
        tellings: Callable[[], Mapping[str, EndpointAcks]],
        others: Callable[[int], Awaitable[Collection[str]]],
        written: Callable[[], Awaitable[None]],
    ) -> None:
        self._store = store
        self._flush_statuses = written
        self._endpoint_acks = tellings
        self._wait_for_remote_nodes = others
        self._rounds = Singleflight(self._wait_for_ready_nodes)
        self._progress = ChangeSignal()
        self._dispatched_revision = store.view().revision

    def record_dispatched(self, revision: int) -> None:
        """What was committed up to it is marked for the nodes that it concerns."""
        self._dispatched_revision = revision
        self._progress.notify()

    async def wait_for_cluster(self) -> None:
        """Return once all nodes have done what was committed before this call, or told by a node."""
        await self._rounds.join()

    async def wait_for_local_nodes(self, revision: int) -> list[str]:
        """Ids of the nodes with a session here that have done what was committed up to a revision, or will not within LIMIT."""
        asked: dict[str, EndpointAcks] = {}
        try:
            async with asyncio.timeout(DRAIN_TIMEOUT):
                await self._progress.wait_until(lambda: self._dispatched_revision >= revision)
                asked = {**self._endpoint_acks()}
                await asyncio.gather(*(telling.wait_until_applied() for telling in asked.values()))
        except TimeoutError:
            late = [node_id for node_id, telling in asked.items() if telling.is_behind]
            log.warning("tasks stop though some nodes may lead connections to them", seconds=DRAIN_TIMEOUT, nodes=late)
        return [node_id for node_id, telling in asked.items() if not telling.closed]

    async def _wait_for_ready_nodes(self) -> None:
        """Nodes that are on the way to another manager are waited for, too."""
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                await self._flush_statuses()
                view = self._store.view()
                missing = {node.id for node in view.all(Node) if node.status.state == "ready"}
                while missing:
                    here, elsewhere = await asyncio.gather(
                        self.wait_for_local_nodes(view.revision), self._wait_for_remote_nodes(view.revision)
                    )
                    missing -= {*here, *elsewhere}
                    if missing:
                        await asyncio.sleep(RECONNECT_POLL_INTERVAL)
