"""Passes the heartbeats of this manager's sessions on to the leader, which alone detects failed nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from common.errors import Unavailable
from manager.dispatcher.liveness import (
    HEARTBEATS_PER_GRACE_PERIOD,
    MIN_HEARTBEAT_INTERVAL,
    NodeLiveness,
    heartbeat_grace_period,
)
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import LeaderHeartbeatAck, RemoteManagers
from manager.dispatcher.sole_node import sleep_between_checks
from manager.store.base import Store

FORWARD_TIMEOUT_RATIO = 0.4  # of the grace period; generous, because a busy leader is slow
FORWARD_FAILURE_RATIO = 0.5  # of the grace period; then workers are sent to another manager
FORWARD_FAILURE_REASON = "this manager cannot forward heartbeats to the leader"

log = structlog.get_logger()


class HeartbeatForwarder:
    """Records each heartbeat in `liveness`, in case this manager leads, and forwards it otherwise. `clock` returns seconds."""

    def __init__(
        self,
        store: Store,
        clock: Callable[[], float],
        other_managers: RemoteManagers,
        readiness: ManagerReadiness,
        liveness: NodeLiveness,
    ) -> None:
        self._store = store
        self._clock = clock
        self._other_managers = other_managers
        self._readiness = readiness
        self._liveness = liveness
        self._unforwarded: set[str] = set()  # node IDs
        self._lock = asyncio.Lock()

    def record_heartbeat(self, node_id: str) -> None:
        self._liveness.record_heartbeat(node_id)
        self._unforwarded.add(node_id)

    async def run(self) -> None:
        while True:
            try:
                await self.forward_heartbeats()
            except Unavailable as error:
                log.debug("failed to forward heartbeats", reason=error.message)
            grace = heartbeat_grace_period(self._store.view())
            await sleep_between_checks(self._store, min(grace / HEARTBEATS_PER_GRACE_PERIOD, MIN_HEARTBEAT_INTERVAL))

    async def forward_heartbeats(self) -> None:
        """Forward pending heartbeats to the leader. Raises Unavailable. If no leader is known, only a readiness failure is recorded."""
        async with self._lock:  # callers that queue here share one request
            if not self._unforwarded:
                return
            leader = self._other_managers.leader()
            if leader is None:
                self._readiness.report_failure(FORWARD_FAILURE_REASON)
                return

            acks = self._liveness.acks
            batch = acks.take_pending()
            if leader:
                receipt = await self._send_to_leader()
            else:
                self._unforwarded.clear()
                receipt = acks.make_receipt()
            acks.record_leader_receipt(batch, receipt)
            self._readiness.clear_failure(FORWARD_FAILURE_REASON)

    async def _send_to_leader(self) -> LeaderHeartbeatAck:
        """Raises Unavailable, and then keeps the heartbeats for the next attempt."""
        node_ids = self._unforwarded
        self._unforwarded = set()

        grace = heartbeat_grace_period(self._store.view())
        timeout = grace * FORWARD_TIMEOUT_RATIO
        sent_at = self._clock()
        try:
            return await self._other_managers.forward_heartbeats(sorted(node_ids), timeout)
        except Unavailable:
            self._unforwarded |= node_ids
            waited = min(self._clock() - sent_at, timeout)  # excludes time spent frozen
            self._readiness.report_failure(FORWARD_FAILURE_REASON, grace * FORWARD_FAILURE_RATIO - waited)
            raise
