"""Decides whether this manager may serve sessions. To do so, it must receive commits and be able to reach the leader.

A manager that is partitioned or has a stalled disk would serve stale state and make its workers appear to be down. After a few seconds
of such a failure, it sends its workers to another manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.errors import NoSpace, Unavailable
from manager.dispatcher.sole_node import sleep_between_checks
from manager.store.base import Store

PROBE_INTERVAL = 1.0  # seconds
MAX_PROBE_POLLS = 60  # spread over FAILURE_TOLERANCE
FAILURE_TOLERANCE = 3.0  # seconds; longer than a leader election


class ManagerReadiness:
    """Tracks ongoing failures, which each component reports under its own description. `clock` returns seconds."""

    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._failing: dict[str, tuple[float, float]] = {}  # description → (start time, tolerance)

    def clear_failure(self, reason: str) -> None:
        self._failing.pop(reason, None)

    def report_failure(self, reason: str, tolerance: float = FAILURE_TOLERANCE) -> None:
        """Record a failure that makes the manager unready once it has lasted `tolerance` seconds. Workers are shown `reason`."""
        since, _ = self._failing.get(reason, (self._clock(), 0.0))
        self._failing[reason] = since, tolerance

    @property
    def unready_reason(self) -> str:
        """The reason why this manager may not serve sessions, or "" if it is ready."""
        now = self._clock()
        return next((reason for reason, (since, tolerance) in self._failing.items() if now - since >= tolerance), "")

    async def run(self) -> None:
        while True:
            await self._probe()
            await sleep_between_checks(self._store, PROBE_INTERVAL)

    async def _probe(self) -> None:
        """Issue one store barrier and wait for it. It is not reissued, because a new request would go to the back of the queue.

        The timeout counts polls instead of seconds, so it stretches when the manager is busy. Disconnecting the workers of a busy
        manager would only make them all reconnect together.
        """
        reason = "this manager has lost contact with the quorum"
        barrier = asyncio.ensure_future(self._store.barrier())
        try:
            for _ in range(MAX_PROBE_POLLS):
                await asyncio.wait((barrier,), timeout=FAILURE_TOLERANCE / MAX_PROBE_POLLS)
                if barrier.done():
                    barrier.result()
                    self.clear_failure(reason)
                    return
            self.report_failure(reason, 0.0)
        except (Unavailable, NoSpace):
            self.report_failure(reason, FAILURE_TOLERANCE - PROBE_INTERVAL)
        finally:
            barrier.cancel()
