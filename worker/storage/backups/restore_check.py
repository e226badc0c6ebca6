"""Proves that backups can be restored, by restoring them into a temporary directory that no container can mount."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from datetime import datetime
from pathlib import Path

from common.clock import is_in_future
from common.errors import NoSpace, NotFound, ShoalError
from common.ids import random_hex_id
from common.protocol.backup_api import ScheduledVolume
from common.reasons import SKIPPED_FOR_SPACE
from common.specs.inner_volumes import describe_missed_paths
from common.text.sizes import format_size
from worker.images.layout import remove_tree
from worker.storage.backups.repository import BackupRepository, ProgressMessages, progress_message
from worker.storage.backups.restore_space import RestoreSpaceGuard
from worker.storage.backups.snapshots import EMPTY_TAG, BackupSnapshot, format_snapshot_time
from worker.storage.backups.timing import backup_interval


def describe_missing_backup(
    volume: ScheduledVolume, snapshots: Sequence[BackupSnapshot], cluster_tag: str, now: datetime
) -> str:
    """Explain why `snapshots` contain no current backup of a volume of the cluster with `cluster_tag`, or return ""."""
    named = [item for item in snapshots if item.volume == volume.name and not item.is_from_other_branch(cluster_tag)]
    # A snapshot without an epoch is from an earlier release, which did not record the lineage.
    own = [item for item in named if volume.lineage in ("", item.lineage) or item.epoch is None]
    if not own:
        return f"volume {volume.name} has no backup"

    newest = own[-1]
    if is_in_future(newest.time, now):
        return f"the last backup of volume {volume.name} is dated in the future ({format_snapshot_time(newest)})"
    if (now - newest.time).total_seconds() > 2 * backup_interval(volume.schedule):
        return f"the backup of volume {volume.name} is overdue: the last was taken at {format_snapshot_time(newest)}"
    return ""


async def check_snapshots_restore(
    repository: BackupRepository,
    snapshots: Sequence[BackupSnapshot],
    volumes_dir: Path,
    *,
    use_reserve: bool = False,
    require_fit: bool = False,
) -> ProgressMessages:
    """Restore and verify one snapshot at a time. The final message's `aux` lists the snapshot IDs.

    With `require_fit`, a snapshot that may not fit fails without an attempt.

    Raises NotFound if there is no snapshot, or ShoalError after trying all of them if any failed.
    """
    if not snapshots:
        raise NotFound(f"the repository at {repository.restic.location} has no matching backup to restore")
    failures = []
    for snapshot in snapshots:
        try:
            checking = _check_snapshot(
                repository, snapshot, volumes_dir, use_reserve=use_reserve, require_fit=require_fit
            )
            async with aclosing(checking) as messages:
                async for message in messages:
                    yield message
        except ShoalError as error:
            failures.append(f"\n  {snapshot.volume}, snapshot {snapshot.id[:8]}: {error.message}")
    if failures:
        raise ShoalError(f"{len(failures)} of {len(snapshots)} backups failed the check:{''.join(failures)}")
    yield {"aux": {"Restored": [snapshot.id for snapshot in snapshots]}}


async def _check_snapshot(
    repository: BackupRepository, snapshot: BackupSnapshot, volumes_dir: Path, *, use_reserve: bool, require_fit: bool
) -> ProgressMessages:
    yield progress_message(snapshot.volume, "Restoring")
    size = await repository.restore_size(snapshot)
    guard = RestoreSpaceGuard(volumes_dir, size, use_reserve=use_reserve)
    if warning := guard.describe_shortage(f"the backup of volume {snapshot.volume}"):
        yield {"warning": warning}
        if require_fit:
            raise NoSpace(SKIPPED_FOR_SPACE)

    directory = volumes_dir / f".check-{random_hex_id()[:12]}"  # leftovers are removed at daemon startup
    try:
        # The restore sets the mode of the inner directory. The outer one keeps other users out.
        await asyncio.to_thread(directory.mkdir, mode=0o700)
        await asyncio.to_thread((directory / "data").mkdir)
        extracting = repository.extract(snapshot, directory / "data", verify=True, size=size, use_reserve=use_reserve)
        async with aclosing(extracting) as messages:
            async for message in messages:
                yield message
    finally:
        await remove_tree(directory)
    content = "no files" if EMPTY_TAG in snapshot.tags else format_size(size)
    yield {
        "status": f"Verified snapshot {snapshot.id[:8]} of volume {snapshot.volume} "
        f"({content}, taken at {format_snapshot_time(snapshot)})"
    }
    if missed := describe_missed_paths(snapshot.tags):
        raise ShoalError(f"the backup was restored, but {missed}")
