"""Tests individual steps of the Raft core that scenario scripts do not show well."""

from random import Random

from manager.store.raft.core import (
    HardState,
    PersistedRaftState,
    RaftCore,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftRole,
    RaftSnapshot,
)
from manager.store.raft.core.entries import RaftEntryLog
from manager.store.raft.core.messages import Append, Heartbeat, InstallSnapshot, Vote, VoteReply
from manager.store.raft.core.types import encode_config

THREE_VOTERS = RaftMemberConfig(voters=frozenset("abc"))


def core(id: str = "a", config: RaftMemberConfig = THREE_VOTERS, **durable: object) -> RaftCore:
    return RaftCore(id, PersistedRaftState(snapshot=RaftSnapshot(config=config), **durable), Random(1))  # type: ignore[arg-type]


def persist_pending(member: RaftCore) -> None:
    while (ready := member.ready()) is not None:
        member.mark_persisted(ready)


def test_vote_is_persisted_even_if_the_term_is_unchanged() -> None:
    member = core()
    member.step(VoteReply("b", "a", 5, False, True))
    persist_pending(member)
    assert member.state.term == 5
    member.step(Vote("b", "a", 5, 0, 0))
    ready = member.ready()
    assert ready is not None
    assert ready.must_persist
    assert ready.hard_state == HardState(5, "b", 0)
    assert [reply.granted for reply in ready.replies if isinstance(reply, VoteReply)] == [True]


def test_a_restarted_member_keeps_its_vote() -> None:
    member = core(hard_state=HardState(5, "b", 0))
    member.step(Vote("c", "a", 5, 9, 4))
    ready = member.ready()
    assert ready is not None
    assert [reply.granted for reply in ready.replies if isinstance(reply, VoteReply)] == [False]


def test_committed_configuration_is_active_after_a_restart() -> None:
    two = RaftMemberConfig(voters=frozenset("ab"))
    entries = [
        RaftEntry(1, 1, encode_config(two), RaftEntryKind.CONFIG),
        RaftEntry(2, 1, encode_config(THREE_VOTERS), RaftEntryKind.CONFIG),
    ]
    assert core(hard_state=HardState(1, "", 1), entries=entries).state.config == two


def test_commit_index_is_persisted_with_the_entries() -> None:
    member = core()
    member.step(Append("b", "a", 1, 0, 0, 1, [RaftEntry(1, 1, b"x"), RaftEntry(2, 1, b"y")]))
    ready = member.ready()
    assert ready is not None
    assert ready.hard_state == HardState(1, "", 1)
    assert [entry.index for entry in ready.entries] == [1, 2]


def test_entries_are_not_applied_before_they_are_persisted() -> None:
    member = core()
    member.step(Append("b", "a", 1, 0, 0, 1, [RaftEntry(1, 1, b"x")]))
    ready = member.ready()
    assert ready is not None
    assert ready.committed == []
    member.mark_persisted(ready)
    ready = member.ready()
    assert ready is not None
    assert [entry.data for entry in ready.committed] == [b"x"]


def test_snapshot_replaces_a_conflicting_log_and_its_configuration() -> None:
    four = RaftMemberConfig(voters=frozenset("abcd"))
    member = core(entries=[RaftEntry(1, 1, b"old"), RaftEntry(2, 1, b"old")], hard_state=HardState(1))
    member.step(InstallSnapshot("b", "a", 3, RaftSnapshot(2, 2, four, b"state")))
    ready = member.ready()
    assert ready is not None
    assert ready.snapshot is not None
    assert ready.snapshot.data == b"state"
    assert (member.state.log.offset, member.state.log.last_index, member.state.config) == (2, 2, four)


def test_snapshot_matching_the_log_only_advances_the_commit_index() -> None:
    member = core(entries=[RaftEntry(1, 1, b"x"), RaftEntry(2, 1, b"y")], hard_state=HardState(1))
    member.step(InstallSnapshot("b", "a", 1, RaftSnapshot(1, 1, THREE_VOTERS, b"state")))
    assert (member.state.log.commit, member.state.log.last_index) == (1, 2)
    assert member.state.incoming_snapshot is None


def test_heartbeat_past_the_last_entry_commits_nothing() -> None:
    member = core(entries=[RaftEntry(1, 1, b"x")], hard_state=HardState(1))
    member.step(Heartbeat("b", "a", 1, 7))
    assert member.state.log.commit == 0


def test_non_voter_does_not_campaign() -> None:
    member = core("x")
    for _ in range(100):
        member.tick()
    assert member.state.role is RaftRole.FOLLOWER
    assert member.ready() is None


def test_in_flight_write_does_not_mark_overwritten_entries_stable() -> None:
    member = core()
    member.step(Append("b", "a", 1, 0, 0, 0, [RaftEntry(1, 1, b"x"), RaftEntry(2, 1, b"y")]))
    ready = member.ready()
    assert ready is not None
    member.step(Append("c", "a", 2, 1, 1, 0, [RaftEntry(2, 2, b"z")]))
    member.mark_persisted(ready)
    next_ready = member.ready()
    assert next_ready is not None
    assert [(entry.index, entry.term) for entry in next_ready.entries][-1] == (2, 2)


def test_batches_hold_at_least_one_entry_and_stay_within_the_limit() -> None:
    log = RaftEntryLog(RaftSnapshot(), [RaftEntry(n, 1, b"x" * 40) for n in range(1, 6)])
    assert [entry.index for entry in log.batch(1, 100)] == [1, 2]
    assert [entry.index for entry in log.batch(2, 10)] == [2]


def test_compaction_keeps_entries_for_slow_followers() -> None:
    log = RaftEntryLog(RaftSnapshot(), [RaftEntry(n, 1) for n in range(1, 11)])
    log.compact(RaftSnapshot(8, 1, THREE_VOTERS, b"data"), keep=3)
    assert (log.offset, log.last_index, log.term(4), log.term(5)) == (5, 10, -1, 1)
    assert log.snapshot == RaftSnapshot(8, 1, THREE_VOTERS)


def test_removed_member_is_ignored_while_the_leader_is_active() -> None:
    member = core()
    member.step(Heartbeat("b", "a", 1, 0))
    persist_pending(member)
    for message in (Append("d", "a", 9, 0, 0, 0, [RaftEntry(1, 9, b"x")]), Vote("d", "a", 9, 9, 9, forced=True)):
        member.step(message)
        assert member.ready() is None
        assert (member.state.term, member.state.leader) == (1, "b")
    for _ in range(member.state.settings.election):
        member.tick()
    member.step(Heartbeat("d", "a", 9, 0))  # after the timeout, this member may be the stale one
    assert (member.state.term, member.state.leader) == (9, "d")
