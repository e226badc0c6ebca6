"""Implements Raft as a pure state machine with no I/O, clock or randomness, following Ongaro's thesis and etcd-io/raft.

    inputs:           tick, step, propose, request_read_index, change_config, transfer_leadership
    output:           ready() -> RaftReady, which lists what to send, persist and apply
    acknowledgment:   mark_persisted(ready)

The driver (manager/store/raft/node.py) handles files, sockets, time and the contents of entries.
"""

from manager.store.raft.core.core import RaftCore
from manager.store.raft.core.messages import InstallSnapshot, Message, Propose, decode_message, encode_message
from manager.store.raft.core.state import RaftCoreSettings, RaftReady, RaftRole, ReadIndexResult
from manager.store.raft.core.types import (
    DivergedLogError,
    HardState,
    PersistedRaftState,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftSnapshot,
)

__all__ = [
    "DivergedLogError",
    "HardState",
    "InstallSnapshot",
    "Message",
    "PersistedRaftState",
    "Propose",
    "RaftCore",
    "RaftCoreSettings",
    "RaftEntry",
    "RaftEntryKind",
    "RaftMemberConfig",
    "RaftReady",
    "RaftRole",
    "RaftSnapshot",
    "ReadIndexResult",
    "decode_message",
    "encode_message",
]
