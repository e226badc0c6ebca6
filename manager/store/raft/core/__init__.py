"""Implements Raft as a pure state machine with no I/O, clock or randomness, following Ongaro's thesis and etcd-io/raft.

    inputs:           tick, step, propose, read, change_config, transfer_leadership
    output:           ready() -> Ready, which lists what to send, persist and apply
    acknowledgment:   mark_persisted(ready)

The driver (manager/store/raft/node.py) handles files, sockets, time and the contents of entries.
"""

from manager.store.raft.core.core import Core
from manager.store.raft.core.messages import InstallSnapshot, Message, Propose, decode_message, encode_message
from manager.store.raft.core.state import ReadState, Ready, Role, Settings
from manager.store.raft.core.types import Config, Entry, EntryKind, HardState, PersistedState, Snapshot

__all__ = [
    "Config",
    "Core",
    "Entry",
    "EntryKind",
    "HardState",
    "InstallSnapshot",
    "Message",
    "PersistedState",
    "Propose",
    "ReadState",
    "Ready",
    "Role",
    "Settings",
    "Snapshot",
    "decode_message",
    "encode_message",
]
