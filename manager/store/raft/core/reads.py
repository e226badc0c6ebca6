"""Implements linearizable reads with ReadIndex (thesis section 6.4), which needs neither a log entry nor a clock.

The leader records its commit index and then confirms its leadership with a quorum. A read is current once that index is applied.
"""

from __future__ import annotations

from manager.store.raft.core import election
from manager.store.raft.core.messages import ReadReply, ReadRequest
from manager.store.raft.core.state import PendingReadIndex, RaftRole, RaftState, ReadIndexResult


def request_read_index(state: RaftState, origin: str, ticket: int) -> bool:
    """Request a read index. Return False if no leader is known."""
    if state.role is RaftRole.LEADER:
        if state.log.term(state.log.commit) == state.term:
            _start_read(state, origin, ticket)
        else:
            # A new leader does not know the commit index until it commits an entry in its term.
            state.deferred_reads.append((origin, ticket))
        return True
    if state.leader and origin == state.id:
        state.send(ReadRequest(state.id, state.leader, state.term, ticket))
        return True
    return False


def resume_read_index_requests(state: RaftState) -> None:
    deferred, state.deferred_reads = state.deferred_reads, []
    for origin, ticket in deferred:
        _start_read(state, origin, ticket)


def _start_read(state: RaftState, origin: str, ticket: int) -> None:
    state.read_number += 1
    state.pending_reads.append(PendingReadIndex(state.read_number, state.log.commit, origin, ticket, {state.id}))
    election.broadcast_heartbeat(state)
    _complete_confirmed_reads(state)


def record_read_ack(state: RaftState, member: str, number: int) -> None:
    """Record that `member` acknowledged a heartbeat covering all reads up to `number`."""
    for pending in state.pending_reads:
        if pending.number <= number:
            pending.confirmed.add(member)
    _complete_confirmed_reads(state)


def _complete_confirmed_reads(state: RaftState) -> None:
    while state.pending_reads and state.is_quorum(state.pending_reads[0].confirmed):
        read = state.pending_reads.pop(0)
        if read.origin == state.id:
            state.read_states.append(ReadIndexResult(read.ticket, read.index))
        else:
            state.send(ReadReply(state.id, read.origin, state.term, read.ticket, read.index))


def on_read_request(state: RaftState, message: ReadRequest) -> None:
    if state.role is RaftRole.LEADER:
        request_read_index(state, message.sender, message.ticket)


def on_read_reply(state: RaftState, message: ReadReply) -> None:
    state.read_states.append(ReadIndexResult(message.ticket, message.index))
