"""Implements one Raft member: dispatches inputs by term and message type, and collects outputs into a `RaftReady`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from manager.store.raft.core import election, reads, replication
from manager.store.raft.core import messages as m
from manager.store.raft.core.progress import FollowerFlowState
from manager.store.raft.core.state import RaftCoreSettings, RaftReady, RaftRole, RaftState
from manager.store.raft.core.types import (
    HardState,
    PersistedRaftState,
    RaftEntryKind,
    RaftMemberConfig,
    RaftSnapshot,
    encode_config,
)


class RaftCore:
    """The Raft state machine of member `id`. `rng` randomizes election timeouts. Callers may read the attributes of `state`."""

    def __init__(
        self,
        id: str,
        persisted: PersistedRaftState,
        rng: Random,
        settings: RaftCoreSettings = RaftCoreSettings(),  # noqa: B008 (immutable)
    ) -> None:
        self.state = RaftState(id, persisted, rng, settings)
        self._persisted_state = self._hard_state()

    # -- inputs

    def tick(self) -> None:
        if self.state.role is RaftRole.LEADER:
            replication.tick_leader_timers(self.state)
        else:
            election.tick_election_timer(self.state)

    def campaign(self) -> None:
        """Start an election without waiting for the election timeout."""
        if self.state.role is not RaftRole.LEADER:
            election.campaign(self.state)

    def report_disconnect(self, peer: str) -> None:
        """Report that the connection to `peer` broke, as it does when a process dies. If that was the leader, an election starts sooner."""
        election.on_peer_disconnect(self.state, peer)

    def step(self, message: m.Message) -> None:
        """Process a message. Messages may be reordered, duplicated or delayed."""
        if not self._should_ignore_sender(message) and self._check_term(message):
            _HANDLERS[type(message)](self.state, message)

    def propose(self, data: Sequence[bytes]) -> int:
        """Propose entries and return the index of the first one if this member is the leader.

        Return 0 if they were forwarded to the leader, and -1 if there is no leader or a leadership transfer is in progress.
        """
        state = self.state
        if state.role is RaftRole.LEADER and not state.transferee:
            first = state.log.last_index + 1
            state.append_entries((RaftEntryKind.DATA, item) for item in data)
            return first
        if state.role is RaftRole.LEADER or not state.leader:
            return -1
        state.send(m.Propose(state.id, state.leader, state.term, list(data)))
        return 0

    def request_read_index(self, ticket: int) -> bool:
        """Request a read index for a linearizable read. The result appears in `RaftReady.reads`, unless the request is lost."""
        return reads.request_read_index(self.state, self.state.id, ticket)

    def change_config(self, config: RaftMemberConfig) -> bool:
        """Propose a configuration that differs by at most one voter. Leader only.

        Return False if another change is pending or no entry of this term is committed yet.
        """
        state = self.state
        if state.role is not RaftRole.LEADER or state.transferee or not config.is_single_voter_change(state.config):
            return False
        if state.log.commit < state.first_index or self._has_pending_config_change():
            return False
        state.append_entries([(RaftEntryKind.CONFIG, encode_config(config))])
        return True

    def transfer_leadership(self, to: str) -> bool:
        """Transfer leadership to `to` once its log is complete. Leader only; abandoned after one election timeout."""
        return election.start_leadership_transfer(self.state, to)

    def report_snapshot_progress(self, to: str) -> None:
        """Report that the snapshot for `to` is still being sent, so that it is not considered lost."""
        if (progress := self.state.progress.get(to)) is not None:
            progress.heartbeats_since_snapshot = 0

    def report_snapshot_failure(self, to: str) -> None:
        """Report that the snapshot for `to` was not delivered, so that the follower is probed again."""
        progress = self.state.progress.get(to)
        if progress is not None and progress.flow is FollowerFlowState.SNAPSHOT:
            progress.become_probe()

    def compact(self, snapshot: RaftSnapshot, keep: int) -> None:
        """Discard the entries that the durable `snapshot` covers, except for the newest `keep`."""
        self.state.log.compact(snapshot, keep)

    # -- outputs

    def ready(self) -> RaftReady | None:
        """Return the work accumulated since the last call, or None. The caller must process every `RaftReady`, in order."""
        state = self.state
        if state.role is RaftRole.LEADER:
            replication.send_pending_appends(state)
        entries = state.log.unstable()
        cut = state.log.take_truncation_index()
        must_persist = bool(entries or state.incoming_snapshot or self._term_or_vote_changed() or cut >= 0)
        committed = state.log.take_committed()
        if not (state.outbox or must_persist or committed or state.read_states):
            return None
        outbox, state.outbox = state.outbox, []
        read_states, state.read_states = state.read_states, []
        ready = RaftReady(
            messages=[x for x in outbox if not x.after_persist],
            must_persist=must_persist,
            hard_state=self._hard_state(),
            snapshot=state.incoming_snapshot,
            entries=entries,
            replies=[x for x in outbox if x.after_persist and x.to != state.id],
            to_self=[x for x in outbox if x.to == state.id],
            committed=committed,
            reads=read_states,
            cut=cut,
        )
        state.incoming_snapshot = None
        return ready

    def mark_persisted(self, ready: RaftReady) -> None:
        """Report that the writes requested by `ready` are durable."""
        if ready.must_persist:
            self._persisted_state = ready.hard_state
        if ready.entries:
            self.state.log.stable_to(ready.entries[-1].index, ready.entries[-1].term)
        for message in ready.to_self:
            self.step(message)
        if self.state.role is RaftRole.LEADER:
            replication.maybe_commit(self.state)

    # -- internals

    def _hard_state(self) -> HardState:
        return HardState(self.state.term, self.state.vote, self.state.log.commit)

    def _term_or_vote_changed(self) -> bool:
        return (self.state.term, self.state.vote) != (self._persisted_state.term, self._persisted_state.vote)

    def _has_pending_config_change(self) -> bool:
        log = self.state.log
        return any(entry.kind is RaftEntryKind.CONFIG for entry in log.slice(log.commit + 1, log.last_index + 1))

    def _should_ignore_sender(self, message: m.Message) -> bool:
        """Return whether to ignore a non-member's message, so that a removed member cannot disrupt an active leader.

        Without an active leader, the message is accepted: this member may be new or have an outdated configuration.
        """
        state = self.state
        members = (state.id, state.leader, *state.config.voters, *state.config.learners)
        return message.sender not in members and election.has_leader_lease(state)

    def _check_term(self, message: m.Message) -> bool:
        """Advance to the message's term if necessary. Return False if the message is stale or must be ignored."""
        if message.term > self.state.term:
            return self._handle_higher_term(message)
        if message.term < self.state.term:
            self._handle_lower_term(message)
            return False
        return True

    def _handle_higher_term(self, message: m.Message) -> bool:
        state = self.state
        if isinstance(message, m.PreVote | m.Vote):
            forced = isinstance(message, m.Vote) and message.forced
            if election.has_leader_lease(state) and not forced:
                return False
        is_pre_vote = isinstance(message, m.PreVote) or (
            isinstance(message, m.VoteReply) and message.pre and message.granted
        )
        if not is_pre_vote:
            from_leader = isinstance(message, m.Append | m.Heartbeat | m.InstallSnapshot)
            state.become_follower(message.term, message.sender if from_leader else "")
        return True

    def _handle_lower_term(self, message: m.Message) -> None:
        """Reject a stale message. The reply carries the current term to a deposed leader or a partitioned member."""
        state = self.state
        if isinstance(message, m.Append | m.Heartbeat | m.InstallSnapshot):
            state.send(m.AppendReply(state.id, message.sender, state.term, 0, rejected=True))
        elif isinstance(message, m.PreVote):
            state.send(m.VoteReply(state.id, message.sender, state.term, granted=False, pre=True))


def _on_propose(state: RaftState, message: m.Propose) -> None:
    if state.role is RaftRole.LEADER and not state.transferee:
        state.append_entries((RaftEntryKind.DATA, item) for item in message.data)


_HANDLERS: dict[type, Callable[[RaftState, Any], None]] = {
    m.PreVote: election.on_pre_vote,
    m.Vote: election.on_vote,
    m.VoteReply: election.on_vote_reply,
    m.TimeoutNow: election.on_timeout_now,
    m.Append: replication.on_append,
    m.AppendReply: replication.on_append_reply,
    m.Heartbeat: replication.on_heartbeat,
    m.HeartbeatReply: replication.on_heartbeat_reply,
    m.InstallSnapshot: replication.on_snapshot,
    m.Propose: _on_propose,
    m.ReadRequest: reads.on_read_request,
    m.ReadReply: reads.on_read_reply,
}
