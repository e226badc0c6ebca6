"""Decides, from a sync while the services still run, whether the final sync of a move can succeed once they are stopped."""

from __future__ import annotations

from common.errors import NoSpace, Unavailable
from common.model.volume_placement import MOVE_BLOCKED, MOVE_NEEDS_STOP, MOVE_READY
from worker.storage.replication.delivery import ReplicasUnavailable


def move_phase_after_sync(target_error: Exception | None, sync_error: Exception | None = None) -> str:
    """Return the phase to report. `target_error` is the move target's failure, and `sync_error` is what ended the whole sync.

    The final sync runs no hooks, freezes nothing and streams its data, so a failure of those steps does not block the move.
    """
    if target_error is not None or isinstance(sync_error, ReplicasUnavailable):
        return MOVE_BLOCKED
    if sync_error is None:
        return MOVE_READY
    return MOVE_NEEDS_STOP if isinstance(sync_error, Unavailable | NoSpace) else MOVE_BLOCKED
