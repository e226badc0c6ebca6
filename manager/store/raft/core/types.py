"""Defines Raft's data types: entries, configurations, snapshots and persistent state."""

from __future__ import annotations

from enum import IntEnum

import msgspec


class DivergedLogError(AssertionError):
    """Reports that the leader's log differs from entries that this member has committed."""

    def __init__(self, index: int) -> None:
        super().__init__(f"the leader's Raft log contradicts this manager's committed entry {index}")


class RaftEntryKind(IntEnum):
    DATA = 0  # payload for the state machine
    EMPTY = 1  # a new leader's first entry, which commits those of earlier terms; its data is random
    CONFIG = 2  # an encoded RaftMemberConfig, effective once committed


class RaftEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    index: int
    term: int
    data: bytes = b""
    kind: RaftEntryKind = RaftEntryKind.DATA


class RaftMemberConfig(msgspec.Struct, frozen=True):
    """Lists the group's members and their addresses. Learners receive entries, but do not vote or count toward the quorum.

    A member that loses its disk gets a new incarnation, which invalidates its earlier votes and acknowledgments.
    """

    voters: frozenset[str] = frozenset()
    learners: frozenset[str] = frozenset()
    addresses: dict[str, str] = {}
    incarnations: dict[str, str] = msgspec.field(default_factory=dict, name="births")

    @property
    def members(self) -> list[str]:
        """Return voters and learners in sorted order, which keeps traces deterministic."""
        return sorted(self.voters | self.learners)

    @property
    def quorum(self) -> int:
        return len(self.voters) // 2 + 1

    def is_single_voter_change(self, other: RaftMemberConfig) -> bool:
        """Return whether at most one voter is added or removed, which guarantees that old and new majorities overlap."""
        return len(self.voters ^ other.voters) <= 1 and bool(self.voters) and not self.voters & self.learners


class RaftSnapshot(msgspec.Struct, frozen=True):
    """Holds the state after the entry at `index`. The core handles only the metadata; the driver stores and attaches `data`.

    `term_starts` holds the first entries of the latest leaders. They identify the history, because members that were restored from
    earlier copies of their disks reuse indices and terms.
    """

    index: int = 0
    term: int = 0
    config: RaftMemberConfig = RaftMemberConfig()
    data: bytes = b""
    term_starts: list[RaftEntry] = []


class HardState(msgspec.Struct, frozen=True, array_like=True):
    """Holds the state that must be durable before any reply: the term, the vote in that term ("" for none) and the commit index.

    `commit` is saved together with new entries. As a result, a restarted member's configuration is at most one change out of date when
    it campaigns.
    """

    term: int = 0
    vote: str = ""
    commit: int = 0


class PersistedRaftState(msgspec.Struct):
    """Holds everything that a member loads from disk at startup. The entries follow the snapshot without a gap."""

    hard_state: HardState = HardState()
    snapshot: RaftSnapshot = RaftSnapshot()
    entries: list[RaftEntry] = []


encode_config = msgspec.msgpack.Encoder(order="deterministic").encode
decode_config = msgspec.msgpack.Decoder(RaftMemberConfig).decode
