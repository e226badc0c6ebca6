"""Defines the messages between Raft members. `term` is the sender's term, except in pre-votes, where it is the proposed term.

A message marked `after_persist` depends on durable state, so it is sent only after its `RaftReady` is written to disk.
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from manager.store.raft.core.types import RaftEntry, RaftSnapshot


class RaftMessageBase(msgspec.Struct, frozen=True, tag=True, array_like=True):
    sender: str
    to: str
    term: int

    after_persist: ClassVar[bool] = False


class PreVote(RaftMessageBase, frozen=True):
    """Polls for a vote without changing any state, so that a partitioned member cannot inflate the term."""

    last_index: int
    last_term: int


class Vote(RaftMessageBase, frozen=True):
    """Requests a vote. `forced` marks a leadership transfer, for which voters ignore the leader's lease."""

    last_index: int
    last_term: int
    forced: bool = False

    after_persist = True


class VoteReply(RaftMessageBase, frozen=True):
    granted: bool
    pre: bool = False

    after_persist = True


class Append(RaftMessageBase, frozen=True):
    """Carries the entries that follow the entry at `index`, whose term is `log_term`."""

    index: int
    log_term: int
    commit: int
    entries: list[RaftEntry] = []


class AppendReply(RaftMessageBase, frozen=True):
    """Confirms that the log matches up to `index`, or rejects the append after `index`.

    After a rejection, `hint` is the highest index at which the logs may match, and `hint_term` is the follower's term there.
    """

    index: int
    rejected: bool = False
    hint: int = 0
    hint_term: int = 0

    after_persist = True


class Heartbeat(RaftMessageBase, frozen=True):
    """Asserts leadership. `commit` never exceeds the receiver's match index, and `read` identifies the latest unconfirmed read."""

    commit: int
    read: int = 0


class HeartbeatReply(RaftMessageBase, frozen=True):
    read: int = 0

    after_persist = True


class InstallSnapshot(RaftMessageBase, frozen=True):
    snapshot: RaftSnapshot


class TimeoutNow(RaftMessageBase, frozen=True):
    """Instructs the target of a leadership transfer to start an election immediately."""


class Propose(RaftMessageBase, frozen=True):
    """Forwards a follower's proposals to the leader."""

    data: list[bytes]


class ReadRequest(RaftMessageBase, frozen=True):
    """Requests a read index from the leader. `ticket` is the follower's request ID."""

    ticket: int


class ReadReply(RaftMessageBase, frozen=True):
    ticket: int
    index: int


Message = (
    PreVote
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | TimeoutNow
    | Propose
    | ReadRequest
    | ReadReply
)

encode_message = msgspec.msgpack.Encoder().encode
decode_message = msgspec.msgpack.Decoder(Message).decode
