"""Implements log replication on the leader and the followers: pipelined appends, heartbeats, snapshots and quorum commit (thesis
sections 3.5, 7 and 10.2).
"""

from __future__ import annotations

from manager.store.raft.core import election, reads
from manager.store.raft.core.messages import Append, AppendReply, Heartbeat, HeartbeatReply, InstallSnapshot
from manager.store.raft.core.progress import FollowerFlowState, FollowerProgress
from manager.store.raft.core.state import RaftRole, RaftState
from manager.store.raft.core.types import RaftSnapshot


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
    elif progress.acknowledge(message.index):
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
        # The committed prefix is known to match. The leader resends the rest.
        state.send(AppendReply(state.id, message.sender, state.term, log.commit))
    elif log.term(message.index) == message.log_term:
        log.merge(message.entries)
        state.commit_to(min(message.commit, last))
        state.send(AppendReply(state.id, message.sender, state.term, last))
    else:
        hint = log.find_match_hint(message.index, message.log_term)
        state.send(AppendReply(state.id, message.sender, state.term, message.index, True, hint, log.term(hint)))


def on_heartbeat(state: RaftState, message: Heartbeat) -> None:
    _accept_leader(state, message.sender)
    state.commit_to(min(message.commit, state.log.last_index))
    state.send(HeartbeatReply(state.id, message.sender, state.term, message.read))


def on_snapshot(state: RaftState, message: InstallSnapshot) -> None:
    _accept_leader(state, message.sender)
    if not _restore_snapshot(state, message.snapshot):
        state.send(AppendReply(state.id, message.sender, state.term, state.log.commit))
        return
    state.send(AppendReply(state.id, message.sender, state.term, message.snapshot.index))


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
