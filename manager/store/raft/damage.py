"""Provides the advice for a manager whose Raft state is unreadable. Leaving erases that state, which may be the only copy."""

DAMAGED_STATE_HINT = (
    "if the other managers have a quorum, remove this manager and rejoin it; otherwise keep its files, and restore a "
    "cluster backup on another machine"
)
