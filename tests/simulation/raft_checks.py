"""Checks Raft's safety properties after every step (Raft thesis, figure 3.2) and the guarantees made to clients."""

from collections.abc import Iterable

from manager.store.raft.core import RaftEntry, RaftRole
from manager.store.raft.core.state import RaftState
from tests.simulation.raft_member import Member

# (index before the first entry, term at that index, commit index, entries)
LogState = tuple[int, int, int, list[RaftEntry]]


class SafetyChecks:
    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}  # term → leader
        self.votes: dict[tuple[str, int], str] = {}
        self.entries: dict[tuple[int, int], tuple[RaftEntry, int]] = {}  # (index, term) → (entry, previous term)
        self.committed: dict[int, RaftEntry] = {}
        self.committed_in: dict[int, int] = {}  # index → term in which the commit was first seen
        self.applied: dict[int, RaftEntry] = {}
        self._logs: dict[str, LogState] = {}  # each member's log at the last check
        # Each leader's log, term and number of committed entries at the last leader completeness check.
        self._complete: dict[str, tuple[LogState, int, int]] = {}

    def vote(self, voter: str, term: int, candidate: str) -> None:
        """Assert that a member votes at most once per term, even across crashes."""
        assert self.votes.setdefault((voter, term), candidate) == candidate, f"{voter} votes twice in term {term}"

    def forget_votes(self, voter: str, first_term: int) -> None:
        """Forget the votes that a restored disk may lack. There must still be only one leader per term."""
        self.votes = {(id, term): to for (id, term), to in self.votes.items() if id != voter or term < first_term}

    def apply(self, entry: RaftEntry, term: int) -> None:
        """Assert state machine safety: all members apply the same entry at each index."""
        assert self.applied.setdefault(entry.index, entry) == entry, (
            f"two different entries are applied at {entry.index}"
        )
        assert self.committed.setdefault(entry.index, entry) == entry, (
            f"the entry applied at {entry.index} is not the committed one"
        )
        self.committed_in.setdefault(entry.index, term)

    def validate(self, members: Iterable[Member]) -> None:
        up = [(member, member.core.state) for member in members if member.core is not None]
        for member, state in up:
            self._validate_log(member, state)
        for member, state in up:
            if state.role is RaftRole.LEADER:
                self._validate_leader(member, state)

    def _validate_log(self, member: Member, state: RaftState) -> None:
        log = state.log
        offset, commit, last = log.offset, log.commit, log.last_index
        assert member.applied <= commit <= last
        assert log.stable <= last
        before, entries = log.term(offset), log.slice(offset + 1, last + 1)
        current, last_checked = (offset, before, commit, entries), self._logs.get(member.id)
        if last_checked == current:  # a step changes one log at most
            return
        self._logs[member.id] = current
        if prefix_length := _checked_prefix_length(last_checked, current):
            before, entries = entries[prefix_length - 1].term, entries[prefix_length:]
        for entry in entries:
            recorded = self.entries.setdefault((entry.index, entry.term), (entry, before))
            assert recorded == (entry, before), (
                f"log matching: {member.id} differs at {entry.index} in term {entry.term}"
            )
            assert entry.term >= before, "terms in a log decrease"
            if entry.index <= commit:
                first = self.committed.setdefault(entry.index, entry)
                assert first == entry, f"{member.id} commits a different entry at {entry.index}"
                self.committed_in.setdefault(entry.index, state.term)
            before = entry.term

    def _validate_leader(self, member: Member, state: RaftState) -> None:
        assert self.leaders.setdefault(state.term, member.id) == member.id, f"two leaders in term {state.term}"
        current = (self._logs[member.id], state.term, len(self.committed))
        if self._complete.get(member.id) == current:
            return
        self._complete[member.id] = current
        for index in range(state.log.offset + 1, max(self.committed, default=0) + 1):
            entry = self.committed.get(index)
            if entry is not None and self.committed_in[index] < state.term:
                assert state.log.term(index) == entry.term, f"leader {member.id} lacks the committed entry {index}"


def _checked_prefix_length(before: LogState | None, current: LogState) -> int:
    """Return the number of leading entries that were already checked as committed and have not changed."""
    if before is None or before[:2] != current[:2] or current[3][: len(before[3])] != before[3]:
        return 0
    return max(min(before[2] - before[0], len(before[3])), 0)


class ClientHistory:
    """Checks that the results returned to clients are linearizable.

    Every operation has a position in the log: a write's own index, or the index that a read observed. An operation that starts
    after another one has finished must not be ordered before it.
    """

    def __init__(self) -> None:
        self._floor = 0
        self.acknowledged: dict[int, int] = {}  # write → index
        self.reads = 0

    def start_position(self) -> int:
        """Return the lowest log position allowed for an operation that starts now."""
        return self._floor

    def record_write(self, operation: int, start_position: int, index: int) -> None:
        assert index > start_position, (
            f"write {operation} at {index} is ordered before an operation at {start_position} that finished before it started"
        )
        self.acknowledged[operation] = index
        self._floor = max(self._floor, index)

    def record_read(self, start_position: int, index: int) -> None:
        assert index >= start_position, (
            f"stale read at {index}: index {start_position} was acknowledged before the read started"
        )
        self.reads += 1
        self._floor = max(self._floor, index)
