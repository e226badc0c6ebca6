"""Which signs of life the leader surely knows of, so that workers may rely on it (docs/internals/storage.md).

A leader that was replaced may not know that yet. So whoever hears a sign that tells its time waits until the leader has heard of the node,
and a quorum has said, later than that, that this one led: no leader that began before counts the node's silence from an earlier moment.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress

from common.errors import NoSpace, Unavailable
from common.model import VolumeHome
from manager.remote.managers import LeaderHeartbeatAck
from manager.store.base import Store

CONFIRM_INTERVAL = 0.7  # seconds between questions to the quorum


class SessionHeartbeat:
    """Of one session: the time that its worker told last, and the newest one that the leader surely knows of, which counts for who
    knows the state up to `revision`. 0: none."""

    def __init__(self) -> None:
        self.sent_at = self.acked_at = 0.0
        self.revision = 0


class HeartbeatAcks:
    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._confirmed = (0, 0.0)  # the term in which this manager surely led, and when
        self._pending: set[SessionHeartbeat] = set()
        self._awaiting_quorum: deque[tuple[LeaderHeartbeatAck, Mapping[SessionHeartbeat, float]]] = deque()

    def record_heartbeat(self, sign: SessionHeartbeat, at: float) -> None:
        """A worker told the time of its sign of life."""
        sign.sent_at = at
        self._pending.add(sign)

    def take_pending(self) -> Mapping[SessionHeartbeat, float]:
        """What was noted since the last call: the leader is told now."""
        news, self._pending = self._pending, set()
        return {sign: sign.sent_at for sign in news}

    def record_leader_receipt(self, news: Mapping[SessionHeartbeat, float], hearing: LeaderHeartbeatAck | None) -> None:
        """The leader was told of what `take` gave, and said this; None where it is of an earlier release."""
        if hearing is None or not hearing.term:
            return
        self._awaiting_quorum.append((hearing, news))
        while self._awaiting_quorum and self._awaiting_quorum[0][0].term != hearing.term:
            self._awaiting_quorum.popleft()
        while self._awaiting_quorum and self._awaiting_quorum[0][0].heard <= hearing.led:
            heard, signs = self._awaiting_quorum.popleft()
            for sign, at in signs.items():
                sign.acked_at, sign.revision = at, heard.revision

    def make_receipt(self) -> LeaderHeartbeatAck:
        """What this manager says as the leader, once it has noted whom it heard."""
        term = self._store.term()
        led = self._confirmed[1] if self._confirmed[0] == term else 0.0
        return LeaderHeartbeatAck(term, self._clock(), led, self._store.view().revision)

    async def run(self) -> None:
        """As leader, ask the quorum again and again, where there are volumes for which it matters."""
        while True:
            await self._store.wait_for_leadership(True)
            while self._store.is_leader():
                if self._store.view().count(VolumeHome):
                    await self._confirm_leadership()
                await asyncio.sleep(CONFIRM_INTERVAL)

    async def _confirm_leadership(self) -> None:
        asked = self._clock()
        with suppress(Unavailable, NoSpace):
            self._confirmed = await self._store.confirm_leadership(), asked
