"""Defines the statistics that a Raft member exports as metrics."""

from __future__ import annotations

import msgspec


class RaftStats(msgspec.Struct, frozen=True):
    """Reports a member's status. `commit`, `applied`, `last` and `snapshot` are log indices, and sizes are bytes on disk."""

    leader: str
    is_leader: bool
    term: int
    commit: int
    applied: int
    last: int
    snapshot: int
    pending_proposals: int
    log_bytes: int
    snapshot_bytes: int
