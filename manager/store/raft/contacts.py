"""Tracks which Raft members can take part in a commit."""

from __future__ import annotations

from typing import NamedTuple

from manager.store.raft.core import Message, RaftCore
from manager.store.raft.core.messages import Append, Heartbeat

MAX_LAG = 5  # election timeouts within which a follower must store an entry
FOREIGN_LEADER_PROOF = 3  # election timeouts; a leader without a quorum steps down within two


class _AwaitedEntry(NamedTuple):
    log_index: int
    since: int


class MemberContactTracker:
    """Tracks each member's last message and, on the leader, its acknowledgments. Times are in ticks."""

    def __init__(self, core: RaftCore) -> None:
        self._state = core.state
        self._last_contact: dict[str, int] = {}
        self._awaited: dict[str, _AwaitedEntry] = {}
        self._foreign_leader_since: dict[str, int] = {}
        self.now = 0
        self.leader_since = 0

    def tick(self) -> None:
        self.now += 1
        previous = self._awaited
        self._awaited = {}
        for id, progress in self._state.progress.items():
            if id in previous and progress.match < previous[id].log_index:
                self._awaited[id] = previous[id]
            else:
                self._awaited[id] = _AwaitedEntry(self._state.log.last_index, self.now)

    def record_contact(self, message: Message) -> None:
        sender = message.sender
        leads_alone = self._state.leader == self._state.id and not self._state.progress
        if leads_alone and isinstance(message, Heartbeat | Append) and self._is_responding(sender):
            self._foreign_leader_since.setdefault(sender, self.now)
        else:
            self._foreign_leader_since.pop(sender, None)
        self._last_contact[sender] = self.now

    def is_foreign_leader(self, id: str) -> bool:
        """Return whether `id` leads a working group that includes this member, whose own log says that it is alone."""
        duration = self.now - self._foreign_leader_since.get(id, self.now)
        return duration > FOREIGN_LEADER_PROOF * self._state.settings.election

    def is_warmed_up(self) -> bool:
        """Return whether this member has been the leader long enough for every live member to have made contact."""
        return self.now - self.leader_since > self._state.settings.election

    def has_recent_contact(self) -> bool:
        return any(map(self._is_responding, self._last_contact))

    def is_reachable(self, id: str) -> bool:
        return id == self._state.id or (self._is_responding(id) and not self._is_lagging(id))

    def _is_responding(self, id: str) -> bool:
        limit = self.now - self._state.settings.election
        return self._last_contact.get(id, limit) > limit

    def _is_lagging(self, id: str) -> bool:
        awaited = self._awaited.get(id)
        progress = self._state.progress.get(id)
        if awaited is None or progress is None or progress.match >= awaited.log_index:
            return False
        return self.now - awaited.since > MAX_LAG * self._state.settings.election
