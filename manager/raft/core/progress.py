"""What a leader knows of one follower, and how much it may send it: probe first, then stream within a window."""

from __future__ import annotations

from collections import deque
from enum import Enum


class FlowState(Enum):
    PROBE = "probe"  # unknown where the logs agree: one append at a time
    STREAM = "stream"  # they agree: appends follow one another without waiting
    SNAPSHOT = "snapshot"  # too far behind: a snapshot is under way


class Progress:
    """`match`: known to be on the follower's disk. `next`: the first index not sent yet."""

    def __init__(self, next: int, window: int) -> None:
        self.match = 0
        self.next = next
        self.flow = FlowState.PROBE
        self.active = True  # heard of since the last check of the quorum
        self.sent_commit = -1
        self.pending_snapshot = 0  # index of the one under way
        self.heartbeats_since_snapshot = 0  # heartbeats answered since that left
        self._probe_sent = False
        self._window = window
        self._in_flight: deque[int] = deque()  # last index of each append that is not acknowledged

    @property
    def is_paused(self) -> bool:
        if self.flow is FlowState.PROBE:
            return self._probe_sent
        return self.flow is FlowState.SNAPSHOT or len(self._in_flight) >= self._window

    def record_sent(self, last: int, count: int) -> None:
        """An append of `count` entries up to `last` left."""
        if self.flow is FlowState.PROBE:
            self._probe_sent = True
        elif count:
            self.next = last + 1
            self._in_flight.append(last)

    def acknowledge(self, index: int) -> bool:
        """The follower holds everything up to `index`; True where that is news."""
        news = index > self.match
        self.match = max(self.match, index)
        self.next = max(self.next, index + 1)
        self._probe_sent = False
        while self._in_flight and self._in_flight[0] <= index:
            self._in_flight.popleft()
        if self.flow is FlowState.PROBE or (self.flow is FlowState.SNAPSHOT and self.match >= self.pending_snapshot):
            self._set_flow(FlowState.STREAM)
        return news

    def reject(self, refused: int, agreed: int) -> bool:
        """The append after `refused` did not fit; the logs may agree at `agreed`. False where the refusal is an old one."""
        if self.flow is FlowState.STREAM:
            if refused <= self.match:
                return False
            self._set_flow(FlowState.PROBE)
            self.next = self.match + 1
            return True
        if self.flow is FlowState.SNAPSHOT or refused != self.next - 1:
            return False
        self.next = max(min(refused, agreed + 1), self.match + 1)
        self._probe_sent = False
        return True

    def become_snapshot(self, index: int) -> None:
        self._set_flow(FlowState.SNAPSHOT)
        self.pending_snapshot = index
        self.heartbeats_since_snapshot = 0

    def become_probe(self) -> None:
        """Find out anew where the logs agree."""
        self._set_flow(FlowState.PROBE)
        self.next = self.match + 1

    def record_heartbeat_reply(self) -> None:
        """A heartbeat was answered: whatever was lost before it may be sent again."""
        self.active = True
        self._probe_sent = False
        if len(self._in_flight) >= self._window:
            self._in_flight.popleft()

    def _set_flow(self, flow: FlowState) -> None:
        self.flow = flow
        self._probe_sent = False
        self._in_flight.clear()
