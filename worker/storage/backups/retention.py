"""Applies retention policies: forgets expired snapshots, and elects one node to prune each repository."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import UTC, datetime, timedelta
from typing import Protocol

import msgspec

from common.errors import Conflict
from worker.storage.backups.restic import DELETE_FORBIDDEN_MESSAGE, ResticRunner, translate_restic_error
from worker.storage.backups.series import series_start_by_snapshot

MAX_LOCK_RETRIES = 5
LOCK_RETRY_DELAY = 20.0  # seconds
FORGET_BATCH_SIZE = 1000  # snapshot IDs per command line
PRUNER_ACTIVITY_WINDOW = timedelta(days=7)  # only nodes that made a backup within this window can be elected


class _Snapshot(msgspec.Struct, frozen=True):
    id: str
    time: datetime
    tags: list[str] | None = None


class _ForgetGroup(msgspec.Struct, frozen=True):
    """Holds the result of `restic forget` for one volume."""

    keep: list[_Snapshot] | None = None
    remove: list[_Snapshot] | None = None


class NodeBackupSnapshot(Protocol):
    @property
    def node(self) -> str: ...

    @property
    def time(self) -> datetime: ...


async def forget_expired_snapshots(restic: ResticRunner, path: str, tag: str, keep: Mapping[str, int]) -> None:
    """Forget the snapshots that `keep` does not retain. Raises Conflict if the repository is locked, or Forbidden if it is append-only."""
    if not keep:
        return
    await restic.run("unlock")  # removes only stale locks
    periods = [f"--keep-{name}={count}" for name, count in keep.items()]
    selection = "--tag", tag, "--path", path, "--group-by", "paths"
    output = await restic.run("forget", "--dry-run", "--no-lock", "--json", *selection, *periods)
    groups = msgspec.json.decode(output.splitlines()[0], type=list[_ForgetGroup] | None) if output.strip() else None
    expired = [id for group in groups or () for id in _select_expired(group)]
    if not expired:
        return
    for start in range(0, len(expired), FORGET_BATCH_SIZE):
        await restic.run("forget", *expired[start : start + FORGET_BATCH_SIZE])
    if not (await _list_snapshot_ids(restic)).isdisjoint(expired):  # restic 0.18 does not report this failure
        raise translate_restic_error(1, DELETE_FORBIDDEN_MESSAGE, restic.location)


def _select_expired(group: _ForgetGroup) -> list[str]:
    """Return the expired IDs of the current series only. An earlier series may hold the only copy of a lost volume."""
    if not group.remove:
        return []
    snapshots = [*(group.keep or ()), *group.remove]
    series = series_start_by_snapshot(snapshots)
    current = series[max(snapshots, key=lambda snapshot: snapshot.time).id]
    return [snapshot.id for snapshot in group.remove if series[snapshot.id] == current]


async def _list_snapshot_ids(restic: ResticRunner) -> set[str]:
    snapshots = msgspec.json.decode(await restic.run("snapshots", "--json", "--no-lock"), type=list[_Snapshot] | None)
    return {snapshot.id for snapshot in snapshots or ()}


async def prune_restic_repository(restic: ResticRunner) -> None:
    """Free the space of forgotten snapshots. Raises Conflict if the repository is locked."""
    await restic.run("prune")


async def retry_while_repo_locked(operation: Callable[[], Awaitable[None]]) -> None:
    """Run `operation`, retrying while the repository is locked. Raises Conflict when the retries are exhausted."""
    for _ in range(MAX_LOCK_RETRIES):
        try:
            await operation()
            return
        except Conflict:
            await asyncio.sleep(LOCK_RETRY_DELAY)
    await operation()


def elect_backup_pruning_node(snapshots: Collection[NodeBackupSnapshot], now: datetime | None = None) -> str:
    """Return the lowest ID among the nodes with recent backups. All nodes agree on it, and an inactive node is eventually replaced."""
    since = (now or datetime.now(UTC)) - PRUNER_ACTIVITY_WINDOW
    return min((snapshot.node for snapshot in snapshots if snapshot.time >= since), default="")
