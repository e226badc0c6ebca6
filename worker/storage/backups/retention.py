"""Decides which snapshots a retention policy expires, and which node prunes a repository."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta

from common.clock import is_in_future
from common.errors import Conflict
from worker.storage.backups.snapshots import BackupSnapshot, find_stale_snapshots, format_lacks_tag

MAX_LOCK_RETRIES = 5
LOCK_RETRY_DELAY = 20.0  # seconds
PRUNER_ACTIVITY_WINDOW = timedelta(days=7)  # only nodes that made a backup within this window can be elected
RECENT_HISTORY = timedelta(hours=48)  # before the newest snapshot; a policy without `last` retains all of it
_PERIOD_FORMATS = {"hourly": "%Y-%m-%d %H", "daily": "%Y-%m-%d", "weekly": "%G-%V", "monthly": "%Y-%m", "yearly": "%Y"}


def select_expired_snapshots(snapshots: Sequence[BackupSnapshot], tag: str, keep: Mapping[str, int]) -> list[str]:
    """Return the IDs of a volume's snapshots that have the cluster's `tag` and that `keep` does not retain.

    Only the newest snapshot's lineage expires, because another lineage may be the only copy of a lost volume. The snapshots of a
    former primary are counted separately, so that they never displace those of its successor. A snapshot is also retained
    while the newest one lacks its writes.
    """
    scheduled = [snapshot for snapshot in snapshots if tag in snapshot.tags]
    if not (keep and scheduled):
        return []
    members = [snapshot for snapshot in scheduled if snapshot.lineage == scheduled[-1].lineage]
    stale = find_stale_snapshots(members)
    retained = _select_retained([item for item in members if item.id in stale], keep)
    retained |= _select_retained([item for item in members if item.id not in stale], keep)
    retained |= {item.id for item in members if format_lacks_tag(item) in members[-1].tags}
    return [snapshot.id for snapshot in members if snapshot.id not in retained]


def _select_retained(snapshots: Sequence[BackupSnapshot], keep: Mapping[str, int]) -> set[str]:
    """Return the IDs that any rule of the policy retains, as `restic forget` does. `snapshots` are ordered oldest first.

    Every rule but `last` retains one snapshot per period, so the first backup after a mistake would displace the last good one.
    A policy without `last` therefore also retains the recent history, and the previous snapshot however old it is.
    """
    retained: set[str] = set()
    if snapshots and "last" not in keep:
        since = snapshots[-1].time - RECENT_HISTORY
        retained.update(snapshot.id for snapshot in snapshots if snapshot.time >= since)
        retained.update(snapshot.id for snapshot in snapshots[-2:])

    for period, count in keep.items():
        retained.update(snapshot.id for snapshot in _select_retained_by_rule(snapshots, period, count))
    return retained


def _select_retained_by_rule(snapshots: Sequence[BackupSnapshot], period: str, count: int) -> list[BackupSnapshot]:
    """Retain the newest snapshot of each of the last `count` periods that have one, and the oldest while there are fewer."""
    newest_per_period = _select_newest_per_period(snapshots, period)
    if len(newest_per_period) >= count:
        return newest_per_period[-count:]

    oldest = snapshots[:1]
    return [*oldest, *newest_per_period]


def _select_newest_per_period(snapshots: Sequence[BackupSnapshot], period: str) -> list[BackupSnapshot]:
    """Return the newest snapshot of each period, oldest first. After a clock error, a period's snapshots may not be adjacent."""
    newest_first: dict[str, BackupSnapshot] = {}
    for snapshot in reversed(snapshots):
        newest_first.setdefault(_format_period(snapshot, period), snapshot)
    return [*reversed(newest_first.values())]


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
    now = now or datetime.now(UTC)
    since = now - PRUNER_ACTIVITY_WINDOW
    return min((item.node for item in snapshots if item.time >= since and not is_in_future(item.time, now)), default="")
