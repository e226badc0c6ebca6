"""Records which nodes may have backups of a volume in a directory, where each node has its own repository."""

from __future__ import annotations

from datetime import datetime

from common.model import EPOCH, VolumePlacement

MAX_RECORDED_PRIMARIES = 8


def update_backups_by_node(placement: VolumePlacement) -> dict[str, datetime]:
    """Return `backups_by_node` with the primary's report. A primary without a scheduled backup may have manual ones."""
    state = placement.states.get(placement.primary)
    if state is None:
        return placement.backups_by_node

    times = dict(placement.backups_by_node)
    recorded = times.pop(placement.primary, EPOCH)
    times[placement.primary] = recorded if state.backed_up_at == EPOCH else state.backed_up_at
    return dict([*times.items()][-MAX_RECORDED_PRIMARIES:])


def list_backup_holders(placement: VolumePlacement, target: str) -> dict[str, datetime]:
    """Return the time of the last scheduled backup to `target`, or EPOCH, by node ID.

    Replicas are included, because earlier releases saved backups in their directories.
    """
    current = dict.fromkeys(filter(None, (placement.primary, *placement.replicas)), EPOCH)
    holders = current | placement.backups_by_node
    schedule = placement.spec.backup
    return holders if schedule and schedule.to == target else dict.fromkeys(holders, EPOCH)
