"""Implements log replication on the leader and the followers: pipelined appends, heartbeats, snapshots and quorum commit (thesis
sections 3.5, 7 and 10.2).
"""

from __future__ import annotations

from manager.store.raft.core import election, reads
from manager.store.raft.core.messages import Append, AppendReply, Heartbeat, HeartbeatReply, InstallSnapshot
from manager.store.raft.core.progress import FollowerFlowState, FollowerProgress
from manager.store.raft.core.state import RaftRole, RaftState
from manager.store.raft.core.types import DivergedLogError, RaftSnapshot


def tick_leader_timers(state: RaftState) -> None:
    """Advance the leader's timers: send heartbeats, and step down if no quorum responded within an election timeout."""
    state.elapsed += 1
    if state.elapsed >= state.settings.election:
        state.elapsed = 0
        state.transferee = ""
        _check_quorum(state)
    state.since_heartbeat += 1
    if state.role is RaftRole.LEADER and state.since_heartbeat >= state.settings.heartbeat:
        state.since_heartbeat = 0
        election.broadcast_heartbeat(state)


def _check_quorum(state: RaftState) -> None:
    active = [peer for peer, progress in state.progress.items() if progress.active]
    for progress in state.progress.values():
        progress.active = False
    if not state.is_quorum([state.id, *active]):
        state.become_follower(state.term, "")


# -- leader


def send_pending_appends(state: RaftState) -> None:
    """Send each follower its missing entries, as far as its window allows. Then step down if this leader was removed."""
    for peer, progress in state.progress.items():
        while not progress.is_paused and _needs_append(state, progress):
            _send_append(state, peer, progress)
    if state.id not in state.config.voters:
        # Drop the tail, which cannot have committed elsewhere. Keeping it would make this member reject the next candidate.
        state.log.drop_uncommitted()
        state.become_follower(state.term, "")


def _needs_append(state: RaftState, progress: FollowerProgress) -> bool:
    return progress.next <= state.log.last_index or progress.sent_commit < state.log.commit


def _send_append(state: RaftState, peer: str, progress: FollowerProgress) -> None:
    log, index = state.log, progress.next - 1
    if (term := log.term(index)) < 0:
        progress.become_snapshot(log.snapshot.index)
        state.send(InstallSnapshot(state.id, peer, state.term, log.snapshot))
        return
    entries = log.batch(progress.next, state.settings.batch)
    state.send(Append(state.id, peer, state.term, index, term, log.commit, entries))
    progress.sent_commit = log.commit
    progress.record_sent(index + len(entries), len(entries))


def on_append_reply(state: RaftState, message: AppendReply) -> None:
    progress = state.progress.get(message.sender)
    if state.role is not RaftRole.LEADER or progress is None:
        return
    progress.active = True
    if message.rejected:
        progress.handle_rejection(message.index, state.log.find_match_hint(message.hint, message.hint_term))
    elif message.index <= state.log.last_index and progress.acknowledge(message.index):
        maybe_commit(state)
        election.finish_leadership_transfer(state, message.sender)


def on_heartbeat_reply(state: RaftState, message: HeartbeatReply) -> None:
    progress = state.progress.get(message.sender)
    if state.role is not RaftRole.LEADER or progress is None:
        return
    progress.record_heartbeat_reply()
    if progress.flow is FollowerFlowState.SNAPSHOT:
        progress.heartbeats_since_snapshot += 1
        if progress.heartbeats_since_snapshot > state.settings.snapshot_patience:
            progress.become_probe()
    elif progress.match < state.log.last_index and not progress.is_paused:
        # An earlier append may have been lost. If so, the follower rejects this one.
        _send_append(state, message.sender, progress)
    reads.record_read_ack(state, message.sender, message.read)


def maybe_commit(state: RaftState) -> None:
    """Commit the highest index that a quorum has stored, if it belongs to this term (thesis section 3.6.2)."""
    stored = {peer: progress.match for peer, progress in state.progress.items()}
    stored[state.id] = state.log.stable
    matches = sorted((stored.get(voter, 0) for voter in state.config.voters), reverse=True)
    index = matches[state.config.quorum - 1]
    if state.log.term(index) == state.term and state.commit_to(index):
        reads.resume_read_index_requests(state)


# -- follower


def _accept_leader(state: RaftState, leader: str) -> None:
    if state.role is not RaftRole.FOLLOWER:
        state.become_follower(state.term, leader)
    state.leader = leader
    election.on_leader_contact(state)


def on_append(state: RaftState, message: Append) -> None:
    _accept_leader(state, message.sender)
    log = state.log
    last = message.index + len(message.entries)
    if message.index < log.commit:
        _check_committed_prefix(state, message)
        # The leader resends the entries after the committed prefix.
        state.send(AppendReply(state.id, message.sender, state.term, log.commit))
    elif log.term(message.index) == message.log_term:
        log.merge(message.entries)
        state.commit_to(min(message.commit, last))
        state.send(AppendReply(state.id, message.sender, state.term, last))
    else:
        _reject_entry(state, message.index, message.log_term)


def _check_committed_prefix(state: RaftState, message: Append) -> None:
    """Raise DivergedLogError if the leader contradicts a committed entry, which takes a majority that has forgotten it."""
    log = state.log
    if log.term(message.index) not in (-1, message.log_term):
        raise DivergedLogError(message.index)
    for entry in message.entries:
        if log.offset < entry.index <= log.commit and log.slice(entry.index, entry.index + 1) != [entry]:
            raise DivergedLogError(entry.index)


def _reject_entry(state: RaftState, index: int, term: int) -> None:
    """Report to the leader that this log has no entry of `term` at `index`."""
    hint = state.log.find_match_hint(index, term)
    commit = state.log.commit
    is_comparable = commit > max(state.log.offset, 1)  # all histories share the first entry
    if is_comparable and state.log.term(commit) != state.term:
        hint = min(hint, commit - 1)  # a new leader resends one committed entry, for `_check_committed_prefix`
    state.send(AppendReply(state.id, state.leader, state.term, index, True, hint, state.log.term(hint)))


def on_heartbeat(state: RaftState, message: Heartbeat) -> None:
    _accept_leader(state, message.sender)
    _commit_from_heartbeat(state, message.commit)
    state.send(HeartbeatReply(state.id, message.sender, state.term, message.read))


def _commit_from_heartbeat(state: RaftState, index: int) -> None:
    """Commit up to `index` if this leader wrote the entry there. A restored disk may have another entry, or none."""
    if state.log.term(index) == state.term:
        state.commit_to(index)
    elif index > state.log.commit:
        _reject_entry(state, index, state.term)


def on_snapshot(state: RaftState, message: InstallSnapshot) -> None:
    _accept_leader(state, message.sender)
    _check_snapshot_history(state, message.snapshot)
    if not _restore_snapshot(state, message.snapshot):
        state.send(AppendReply(state.id, message.sender, state.term, state.log.commit))
        return
    state.send(AppendReply(state.id, message.sender, state.term, message.snapshot.index))


def _check_snapshot_history(state: RaftState, snapshot: RaftSnapshot) -> None:
    """Raise DivergedLogError if another leader wrote the snapshot's entry at the last index that both sides have committed."""
    index = min(state.log.commit, snapshot.index)
    own_starts = state.log.term_starts(index)
    leader_starts = [entry for entry in snapshot.term_starts if entry.index <= index]
    if own_starts and leader_starts and own_starts[-1] != leader_starts[-1]:
        raise DivergedLogError(index)


def _restore_snapshot(state: RaftState, snapshot: RaftSnapshot) -> bool:
    """Install the snapshot and return True. If the log already covers it, only advance the commit index."""
    if snapshot.index <= state.log.commit:
        return False
    if state.log.term(snapshot.index) == snapshot.term:
        state.commit_to(snapshot.index)
        return False
    state.log.restore(snapshot)
    state.apply_config(snapshot.config)
    state.incoming_snapshot = snapshot
    return True
