"""Implements leader election: votes, the leader lease, pre-vote and leadership transfer (thesis sections 3, 4.2.3, 9.6 and 3.10)."""

from __future__ import annotations

from manager.store.raft.core.messages import Heartbeat, PreVote, TimeoutNow, Vote, VoteReply
from manager.store.raft.core.state import RaftRole, RaftState


def tick_election_timer(state: RaftState) -> None:
    state.elapsed += 1
    state.startup_wait = max(state.startup_wait - 1, 0)
    if state.elapsed >= state.election_timeout:
        state.reset_election_timer()
        campaign(state)


def on_leader_contact(state: RaftState) -> None:
    """Restart the election timer, with a timeout that is staggered by rank.

    Random timeouts would make one failover take twice as long as another, and sometimes split the vote. They are used only while
    there is no leader. The first follower waits 1.3 leases, the median of the earlier of two random timeouts: a shorter wait would
    replace a leader that is merely busy more often.
    """
    state.elapsed = 0
    state.startup_wait = 0
    state.election_timeout = state.settings.election * (13 + 2 * _succession_rank(state)) // 10


def _succession_rank(state: RaftState) -> int:
    """Return how many voters campaign before this one if the leader is lost."""
    return sum(voter < state.id for voter in state.config.voters if voter != state.leader)


def on_peer_disconnect(state: RaftState, peer: str) -> None:
    """Expire a disconnected leader's lease and schedule an early election, staggered by rank to avoid split votes.

    A new message from the leader resets the timer.
    """
    if state.role is RaftRole.FOLLOWER and state.leader == peer and state.id in state.config.voters:
        state.elapsed = state.settings.election
        state.election_timeout = state.settings.election + 1 + 3 * _succession_rank(state)


def campaign(state: RaftState) -> None:
    """Start the pre-vote phase, which checks whether an election could be won."""
    if state.id not in state.config.voters:
        return
    state.become_pre_candidate()
    for peer in _other_voters(state):
        state.send(PreVote(state.id, peer, state.term + 1, state.log.last_index, state.log.last_term))
    _record_vote(state, state.id, granted=True)


def _start_election(state: RaftState, *, forced: bool = False) -> None:
    state.become_candidate(forced=forced)
    for peer in _other_voters(state):
        state.send(Vote(state.id, peer, state.term, state.log.last_index, state.log.last_term, forced))
    # The candidate's own vote, like any other, counts only after it is written to disk.
    state.send(VoteReply(state.id, state.id, state.term, granted=True))


def has_leader_lease(state: RaftState) -> bool:
    """Return whether the leader made contact within the minimum election timeout."""
    return bool(state.leader) and state.elapsed < state.settings.election


def on_pre_vote(state: RaftState, message: PreVote) -> None:
    granted = message.term > state.term and state.log.is_up_to_date(message.last_index, message.last_term)
    # A rejection carries this member's term, so that a stale sender can catch up.
    term = message.term if granted else state.term
    state.send(VoteReply(state.id, message.sender, term, granted, pre=True))
    if granted and state.role is RaftRole.PRE_CANDIDATE and message.sender < state.id:
        # The two pre-votes crossed. If both members continued, each would vote for itself and wait for another timeout.
        state.become_follower(state.term, "")


def on_vote(state: RaftState, message: Vote) -> None:
    can_vote = state.vote == message.sender or (not state.vote and not state.leader)
    granted = can_vote and state.log.is_up_to_date(message.last_index, message.last_term)
    if granted:
        state.vote = message.sender
        state.reset_election_timer()
    state.send(VoteReply(state.id, message.sender, state.term, granted))


def on_vote_reply(state: RaftState, message: VoteReply) -> None:
    expected = RaftRole.PRE_CANDIDATE if message.pre else RaftRole.CANDIDATE
    if state.role is not expected or (message.pre and message.granted and message.term != state.term + 1):
        return
    _record_vote(state, message.sender, granted=message.granted)


def _record_vote(state: RaftState, voter: str, *, granted: bool) -> None:
    state.votes.setdefault(voter, granted)
    if _has_enough_votes(state):
        if state.role is RaftRole.PRE_CANDIDATE:
            _start_election(state)
        else:
            state.become_leader()
    elif state.is_quorum(v for v, yes in state.votes.items() if not yes):
        state.become_follower(state.term, "")


def _has_enough_votes(state: RaftState) -> bool:
    """Return whether the campaign has succeeded.

    A member cannot tell whether its disk was restored while it was down. At first it therefore needs every voter's pre-vote, so
    that a majority of restored members does not outvote the one with the newest log.
    """
    supporters = {voter for voter, granted in state.votes.items() if granted}
    if state.role is RaftRole.PRE_CANDIDATE and state.startup_wait:
        return supporters >= state.config.voters
    return state.is_quorum(supporters)


def broadcast_heartbeat(state: RaftState) -> None:
    """Send each follower a heartbeat with its commit index and the newest read that awaits confirmation."""
    for peer, progress in state.progress.items():
        commit = min(progress.match, state.log.commit)
        state.send(Heartbeat(state.id, peer, state.term, commit, state.read_number))


def start_leadership_transfer(state: RaftState, to: str) -> bool:
    """Transfer leadership to a voter once its log is complete, rejecting proposals until then. Return False if that is impossible."""
    if state.role is not RaftRole.LEADER or to == state.id or to not in state.config.voters:
        return False
    state.transferee = to
    state.elapsed = 0
    finish_leadership_transfer(state, to)
    return True


def finish_leadership_transfer(state: RaftState, to: str) -> None:
    if to == state.transferee and state.progress[to].match == state.log.last_index:
        state.send(TimeoutNow(state.id, to, state.term))


def on_timeout_now(state: RaftState, message: TimeoutNow) -> None:
    if state.role is RaftRole.FOLLOWER and state.leader == message.sender and state.id in state.config.voters:
        _start_election(state, forced=True)


def _other_voters(state: RaftState) -> list[str]:
    return [peer for peer in state.peers if peer in state.config.voters]
