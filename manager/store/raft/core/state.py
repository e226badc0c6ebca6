"""Holds a Raft member's in-memory state, role transitions and outbox.

The protocol rules are in the election, replication and reads modules, and `RaftCore` combines them.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from random import Random

import msgspec

from manager.store.raft.core.entries import RaftEntryLog
from manager.store.raft.core.messages import Message
from manager.store.raft.core.progress import FollowerProgress
from manager.store.raft.core.types import (
    HardState,
    PersistedRaftState,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftSnapshot,
    decode_config,
)


class RaftRole(Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RaftCoreSettings(msgspec.Struct, frozen=True):
    """Configures the core, with times in ticks. Each follower has at most `window` unacknowledged appends of about `batch` bytes."""

    election: int = 10
    heartbeat: int = 3  # two can be lost without triggering an election
    batch: int = 1 << 20
    window: int = 64
    snapshot_patience: int = 33  # heartbeat replies before a sent snapshot counts as lost
    startup_wait: int = 40  # how long a member that has just started waits for the pre-votes of all voters


class ReadIndexResult(msgspec.Struct, frozen=True):
    """Indicates that the reads under `ticket` are current once the entry at `index` is applied."""

    ticket: int
    index: int


class RaftReady(msgspec.Struct, frozen=True):
    """Lists the driver's next steps, which must run in this order:

    1. Send `messages`.
    2. If `must_persist` is set, write `snapshot`, `hard_state` and `entries` durably, as one unit.
    3. Restore the state machine from `snapshot`, then call `mark_persisted`.
    4. Send `replies` and apply `committed`.

    Before the write, the on-disk log is truncated after index `cut`, unless that is -1. `entries` overwrite it from their first
    index.
    """

    messages: list[Message]
    must_persist: bool
    hard_state: HardState
    snapshot: RaftSnapshot | None
    entries: list[RaftEntry]
    replies: list[Message]
    to_self: list[Message]
    committed: list[RaftEntry]
    reads: list[ReadIndexResult]
    cut: int = -1


class PendingReadIndex(msgspec.Struct):
    """A read that waits for a quorum to confirm leadership. `number` is the sequence number carried by the heartbeats."""

    number: int
    index: int
    origin: str
    ticket: int
    confirmed: set[str]


class RaftState:
    def __init__(self, id: str, persisted: PersistedRaftState, rng: Random, settings: RaftCoreSettings) -> None:
        self.id = id
        self.settings = settings
        self.rng = rng
        self.term = persisted.hard_state.term
        self.vote = persisted.hard_state.vote
        self.role = RaftRole.FOLLOWER
        self.leader = ""
        self.log = RaftEntryLog(persisted.snapshot, persisted.entries)
        self.config = persisted.snapshot.config
        self.elapsed = 0  # ticks since leader contact; on the leader, since the last quorum check
        self.since_heartbeat = 0
        self.startup_wait = settings.startup_wait  # remaining ticks; 0 once there has been a leader
        self.election_timeout = 0  # in ticks; staggered while there is a leader, otherwise random
        self.votes: dict[str, bool] = {}
        self.progress: dict[str, FollowerProgress] = {}
        self.transferee = ""
        self.forced = False  # the leader requested this election
        self.first_index = 0  # of this member's first entry as leader
        self.read_number = 0
        self.deferred_reads: list[tuple[str, int]] = []  # (origin, ticket), until the leader's first commit
        self.pending_reads: list[PendingReadIndex] = []
        self.read_states: list[ReadIndexResult] = []
        self.outbox: list[Message] = []
        self.incoming_snapshot: RaftSnapshot | None = None
        self.commit_to(min(persisted.hard_state.commit, self.log.last_index))
        self.reset_election_timer()

    # -- outbox

    def send(self, message: Message) -> None:
        self.outbox.append(message)

    @property
    def peers(self) -> list[str]:
        return [member for member in self.config.members if member != self.id]

    # -- quorum

    def is_quorum(self, members: Iterable[str]) -> bool:
        return len(self.config.voters.intersection(members)) >= self.config.quorum

    # -- roles

    def reset_election_timer(self) -> None:
        self.elapsed = 0
        self.election_timeout = self.settings.election + self.rng.randrange(self.settings.election)

    def _reset(self, term: int) -> None:
        if term != self.term:
            self.term = term
            self.vote = ""
        self.leader = self.transferee = ""
        self.forced = False
        self.votes = {}
        self.progress = {}
        self.deferred_reads, self.pending_reads = [], []
        self.since_heartbeat = 0
        self.reset_election_timer()

    def become_follower(self, term: int, leader: str) -> None:
        self._reset(term)
        self.role = RaftRole.FOLLOWER
        self.leader = leader

    def become_pre_candidate(self) -> None:
        self._reset(self.term)
        self.role = RaftRole.PRE_CANDIDATE

    def become_candidate(self, *, forced: bool) -> None:
        self._reset(self.term + 1)
        self.role = RaftRole.CANDIDATE
        self.vote = self.id
        self.forced = forced

    def become_leader(self) -> None:
        self._reset(self.term)
        self.role = RaftRole.LEADER
        self.leader = self.id
        self.startup_wait = 0
        self.read_number = 0
        self.progress = {peer: self.new_progress() for peer in self.peers}
        self.first_index = self.log.last_index + 1
        self.append_entries([(RaftEntryKind.EMPTY, self.rng.randbytes(8))])

    def new_progress(self) -> FollowerProgress:
        return FollowerProgress(self.log.last_index + 1, self.settings.window)

    # -- log

    def append_entries(self, items: Iterable[tuple[RaftEntryKind, bytes]]) -> None:
        """Append entries in the current term. Leader only."""
        start = self.log.last_index + 1
        self.log.append([RaftEntry(start + n, self.term, data, kind) for n, (kind, data) in enumerate(items)])

    def commit_to(self, index: int) -> bool:
        """Advance the commit index and apply newly committed configurations. Return whether the index changed."""
        before = self.log.commit
        if not self.log.commit_to(index):
            return False
        for entry in self.log.slice(before + 1, index + 1):
            if entry.kind is RaftEntryKind.CONFIG:
                self.apply_config(decode_config(entry.data))
        return True

    def apply_config(self, config: RaftMemberConfig) -> None:
        self.config = config
        if self.role is not RaftRole.LEADER:
            return
        self.progress = {peer: self.progress.get(peer) or self.new_progress() for peer in self.peers}
        if self.transferee not in config.voters:
            self.transferee = ""
