"""Tracks a follower's replication progress and flow control: the leader probes first, then streams within a window."""

from __future__ import annotations

from collections import deque
from enum import Enum


class FollowerFlowState(Enum):
    PROBE = "probe"  # match point unknown: one append at a time
    STREAM = "stream"  # logs match: appends are pipelined
    SNAPSHOT = "snapshot"  # too far behind: a snapshot is being sent


class FollowerProgress:
    """Tracks one follower. `match` is the last index known to be on its disk, and `next` is the first index not yet sent."""

    def __init__(self, next: int, window: int) -> None:
        self.match = 0
        self.next = next
        self.flow = FollowerFlowState.PROBE
        self.active = True  # responded since the last quorum check
        self.sent_commit = -1
        self.pending_snapshot = 0  # index of the snapshot in flight
        self.heartbeats_since_snapshot = 0
        self._probe_sent = False
        self._window = window
        self._in_flight: deque[int] = deque()  # last index of each unacknowledged append

    @property
    def is_paused(self) -> bool:
        if self.flow is FollowerFlowState.PROBE:
            return self._probe_sent
        return self.flow is FollowerFlowState.SNAPSHOT or len(self._in_flight) >= self._window

    def record_sent(self, last: int, count: int) -> None:
        if self.flow is FollowerFlowState.PROBE:
            self._probe_sent = True
        elif count:
            self.next = last + 1
            self._in_flight.append(last)

    def acknowledge(self, index: int) -> bool:
        """Record that the follower has all entries up to `index`. Return whether `match` advanced."""
        advanced = index > self.match
        self.match = max(self.match, index)
        self.next = max(self.next, index + 1)
        self._probe_sent = False
        while self._in_flight and self._in_flight[0] <= index:
            self._in_flight.popleft()
        if self.flow is FollowerFlowState.PROBE or (
            self.flow is FollowerFlowState.SNAPSHOT and self.match >= self.pending_snapshot
        ):
            self._set_flow(FollowerFlowState.STREAM)
        return advanced

    def handle_rejection(self, rejected: int, hint: int) -> bool:
        """Handle a rejected append after index `rejected`, where the logs may match at `hint`. Return False if the rejection is stale."""
        if not rejected:  # the reply to a message of an earlier term
            return False
        if rejected <= self.match:
            # The follower's disk was restored from an earlier copy. If the rejection was only delayed, this costs one probe.
            self._set_flow(FollowerFlowState.PROBE)
            self.match = 0
            self.next = min(rejected, hint + 1)
            return True
        if self.flow is FollowerFlowState.STREAM:
            self._set_flow(FollowerFlowState.PROBE)
            self.next = self.match + 1
            return True
        if self.flow is FollowerFlowState.SNAPSHOT or rejected != self.next - 1:
            return False
        self.next = max(min(rejected, hint + 1), self.match + 1)
        self._probe_sent = False
        return True

    def become_snapshot(self, index: int) -> None:
        self._set_flow(FollowerFlowState.SNAPSHOT)
        self.pending_snapshot = index
        self.heartbeats_since_snapshot = 0

    def become_probe(self) -> None:
        self._set_flow(FollowerFlowState.PROBE)
        self.next = self.match + 1

    def record_heartbeat_reply(self) -> None:
        """Record a heartbeat reply and unpause, so that lost appends can be resent."""
        self.active = True
        self._probe_sent = False
        if len(self._in_flight) >= self._window:
            self._in_flight.popleft()

    def _set_flow(self, flow: FollowerFlowState) -> None:
        self.flow = flow
        self._probe_sent = False
        self._in_flight.clear()
