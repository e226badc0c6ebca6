"""Decides which snapshots a retention policy expires, and which node prunes a repository."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta

from common.errors import Conflict
from worker.storage.backups.snapshots import BackupSnapshot, find_stale_snapshots

MAX_LOCK_RETRIES = 5
LOCK_RETRY_DELAY = 20.0  # seconds
PRUNER_ACTIVITY_WINDOW = timedelta(days=7)  # only nodes that made a backup within this window can be elected
_PERIOD_FORMATS = {"hourly": "%Y-%m-%d %H", "daily": "%Y-%m-%d", "weekly": "%G-%V", "monthly": "%Y-%m", "yearly": "%Y"}


def select_expired_snapshots(snapshots: Sequence[BackupSnapshot], tag: str, keep: Mapping[str, int]) -> list[str]:
    """Return the IDs of a volume's snapshots that have the cluster's `tag` and that `keep` does not retain.

    Only the newest snapshot's lineage expires, because another lineage may be the only copy of a lost volume. The snapshots of a
    former primary are counted separately, so that they never displace those of its successor.
    """
    scheduled = [snapshot for snapshot in snapshots if tag in snapshot.tags]
    if not (keep and scheduled):
        return []
    members = [snapshot for snapshot in scheduled if snapshot.lineage == scheduled[-1].lineage]
    stale = find_stale_snapshots(members)
    retained = _select_retained([item for item in members if item.id in stale], keep)
    retained |= _select_retained([item for item in members if item.id not in stale], keep)
    return [snapshot.id for snapshot in members if snapshot.id not in retained]


def _select_retained(snapshots: Sequence[BackupSnapshot], keep: Mapping[str, int]) -> set[str]:
    """Apply the policy as `restic forget` does: retain the newest snapshot of each of the last periods that have one.

    While there are fewer such periods than the policy counts, the oldest snapshot is retained too.
    """
    retained: set[str] = set()
    for period, count in keep.items():
        newest = {_format_period(snapshot, period): snapshot.id for snapshot in snapshots}
        retained.update([*(oldest.id for oldest in snapshots[:1]), *newest.values()][-count:])
    return retained


def _format_period(snapshot: BackupSnapshot, period: str) -> str:
    return snapshot.id if period == "last" else snapshot.time.astimezone(UTC).strftime(_PERIOD_FORMATS[period])


async def retry_while_repo_locked(operation: Callable[[], Awaitable[None]]) -> None:
    """Run `operation`, retrying while the repository is locked. Raises Conflict when the retries are exhausted."""
    for _ in range(MAX_LOCK_RETRIES):
        try:
            await operation()
            return
        except Conflict:
            await asyncio.sleep(LOCK_RETRY_DELAY)
    await operation()


def elect_backup_pruning_node(snapshots: Collection[BackupSnapshot], now: datetime | None = None) -> str:
    """Return the lowest ID among the nodes with recent backups. All nodes agree on it, and an inactive node is eventually replaced."""
    since = (now or datetime.now(UTC)) - PRUNER_ACTIVITY_WINDOW
    return min((snapshot.node for snapshot in snapshots if snapshot.time >= since), default="")
