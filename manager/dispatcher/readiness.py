"""Whether this manager may serve sessions: it hears of what the others commit, and the leader hears of it.

A manager that was cut off, or whose disk stalls, would show its workers an old state and let them seem silent: after a
few seconds it sends them to another manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.errors import NoSpace, Unavailable
from manager.store.base import Store

PROBE_INTERVAL = 1.0  # seconds between two questions to the store
MAX_PROBE_POLLS = 60  # at an answer that is due
FAILURE_TOLERANCE = 3.0  # seconds that something may fail: longer than a change of leader takes


class ManagerReadiness:
    """What fails, and since when by `clock` (seconds). Each part of the manager names its own failures."""

    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._failing: dict[str, tuple[float, float]] = {}  # what → (since when, for how long it may)

    def clear_failure(self, what: str) -> None:
        self._failing.pop(what, None)

    def report_failure(self, what: str, patience: float = FAILURE_TOLERANCE) -> None:
        """`what` as a sentence about this manager."""
        since, _ = self._failing.get(what, (self._clock(), 0.0))
        self._failing[what] = since, patience

    @property
    def unready_reason(self) -> str:
        """Why this manager may not serve sessions; empty where it may."""
        now = self._clock()
        return next((what for what, (since, patience) in self._failing.items() if now - since >= patience), "")

    async def run(self) -> None:
        """Probe the store, for ever."""
        while True:
            await self._probe()
            await asyncio.sleep(PROBE_INTERVAL)

    async def _probe(self) -> None:
        """Ask the store, and once only: a new question would be the last one again where many wait. Looks are counted, not seconds: a
        manager that is busy with its workers is slow in all it does, and sending them away would bring them all back at once."""
        what = "this manager has lost the others"
        asked = asyncio.ensure_future(self._store.barrier())
        try:
            for _ in range(MAX_PROBE_POLLS):
                await asyncio.wait((asked,), timeout=FAILURE_TOLERANCE / MAX_PROBE_POLLS)
                if asked.done():
                    asked.result()
                    self.clear_failure(what)
                    return
            self.report_failure(what, 0.0)
        except (Unavailable, NoSpace):
            self.report_failure(what, FAILURE_TOLERANCE - PROBE_INTERVAL)
        finally:
            asked.cancel()
