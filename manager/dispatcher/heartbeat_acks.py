"""Acknowledges the heartbeats that renew a worker's fencing lease (docs/internals/storage.md).

A deposed leader may not know yet that it was replaced. A timestamped heartbeat is therefore acknowledged only after the leader has
recorded it and a quorum has then confirmed that leader's term. This guarantees that no leader starts the node's failover timeout
before that heartbeat.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress

from common.errors import NoSpace, Unavailable
from common.model import Task, VolumePlacement
from manager.dispatcher.remote.managers import LeaderHeartbeatAck
from manager.dispatcher.sole_node import sleep_between_checks
from manager.store.base import Store
from manager.store.leadership import run_while_leader

CONFIRM_INTERVAL = 0.7  # seconds


class SessionHeartbeat:
    """Tracks one session's heartbeat timestamps, which use the worker's clock and are 0 if unset.

    `acked_at` is valid only for a manager whose view has reached `revision`.
    """

    def __init__(self) -> None:
        self.sent_at = self.acked_at = 0.0
        self.revision = 0


class HeartbeatAcks:
    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._confirmed = (0, 0.0)  # last term confirmed by a quorum, and when
        self._pending: set[SessionHeartbeat] = set()
        self._awaiting_quorum: deque[tuple[LeaderHeartbeatAck, Mapping[SessionHeartbeat, float]]] = deque()

    def record_heartbeat(self, heartbeat: SessionHeartbeat, at: float) -> None:
        heartbeat.sent_at = at
        self._pending.add(heartbeat)

    def take_pending(self) -> Mapping[SessionHeartbeat, float]:
        """Return and clear the heartbeats recorded since the last call, for forwarding to the leader."""
        pending, self._pending = self._pending, set()
        return {heartbeat: heartbeat.sent_at for heartbeat in pending}

    def record_leader_receipt(self, batch: Mapping[SessionHeartbeat, float], receipt: LeaderHeartbeatAck) -> None:
        """Process the leader's response to a batch from `take_pending`."""
        if not receipt.term:
            return
        self._awaiting_quorum.append((receipt, batch))
        while self._awaiting_quorum and self._awaiting_quorum[0][0].term != receipt.term:
            self._awaiting_quorum.popleft()
        while self._awaiting_quorum and self._awaiting_quorum[0][0].received_at <= receipt.confirmed_at:
            confirmed, heartbeats = self._awaiting_quorum.popleft()
            for heartbeat, at in heartbeats.items():
                heartbeat.acked_at, heartbeat.revision = at, confirmed.revision

    def make_receipt(self) -> LeaderHeartbeatAck:
        """Return this leader's receipt for heartbeats that it has just recorded."""
        term = self._store.term()
        confirmed_at = self._confirmed[1] if self._confirmed[0] == term else 0.0
        return LeaderHeartbeatAck(term, self._clock(), confirmed_at, self._store.view().revision)

    async def run(self) -> None:
        """Periodically confirm leadership with a quorum, while this manager is the leader and a node may need a lease."""
        await run_while_leader(self._store, self._confirm_periodically)

    async def _confirm_periodically(self) -> None:
        while True:
            view = self._store.view()
            if view.count(VolumePlacement) or view.size(Task, "exclusive", "leased"):
                await self._confirm_leadership()
            await sleep_between_checks(self._store, CONFIRM_INTERVAL)

    async def _confirm_leadership(self) -> None:
        started_at = self._clock()
        with suppress(Unavailable, NoSpace):
            self._confirmed = await self._store.confirm_leadership(), started_at
