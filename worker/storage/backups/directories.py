"""Finds the backup that a restore from a directory would miss. All functions are pure.

Unless the nodes mount one file system there, each has its own repository, so a volume's backups stay behind when it moves.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.model import EPOCH
from common.model.volume_placement import MAX_BACKUP_REPLICA_AGE
from common.protocol.backup_api import VolumeHolder
from worker.storage.backups.selection import SnapshotQuery, find_restore_candidates
from worker.storage.backups.snapshots import BackupSnapshot, assign_snapshot_lineages

_TIME_TOLERANCE = timedelta(seconds=1)


class NodeBackups(NamedTuple):
    """Holds a node's snapshots of one volume, or None if its repository cannot be read."""

    holder: VolumeHolder
    snapshots: Sequence[BackupSnapshot] | None


class MissedBackup(NamedTuple):
    """Describes a backup on another node.

    `snapshot_id` is empty if that node cannot be read. `own_time` is that of the restoring node's best match, or EPOCH.
    """

    holder: VolumeHolder
    time: datetime
    snapshot_id: str
    own_time: datetime

    @property
    def is_only_match(self) -> bool:
        return self.own_time == EPOCH


def merge_snapshots(own: Iterable[BackupSnapshot], others: Iterable[NodeBackups]) -> list[BackupSnapshot]:
    """Return the snapshots of all nodes, oldest first."""
    by_id = {snapshot.id: snapshot for other in others for snapshot in other.snapshots or ()}
    by_id |= {snapshot.id: snapshot for snapshot in own}
    return assign_snapshot_lineages(by_id.values())


def merge_directories(listings: Mapping[str, Iterable[BackupSnapshot]]) -> list[BackupSnapshot]:
    """Return the snapshots of the nodes with these IDs, oldest first, with `stored_on` set."""
    by_id: dict[str, BackupSnapshot] = {}
    for node_id, snapshots in listings.items():
        for snapshot in snapshots:
            previous = by_id.get(snapshot.id, snapshot)
            by_id[snapshot.id] = replace(snapshot, stored_on=[*previous.stored_on, node_id])
    return assign_snapshot_lineages(by_id.values())


def find_missed_backup(
    own: Sequence[BackupSnapshot], others: Sequence[NodeBackups], query: SnapshotQuery
) -> MissedBackup | None:
    """Return the newest backup that the query could mean and that the restoring node, with the snapshots `own`, lacks."""
    own_time = max((snapshot.time for snapshot in find_restore_candidates(own, query)), default=EPOCH)
    if query.id and own_time != EPOCH:
        return None

    candidates = {snapshot.id for snapshot in find_restore_candidates(merge_snapshots(own, others), query)}
    candidates -= {snapshot.id for snapshot in own}
    missed = []
    for holder, snapshots in others:
        if snapshots is not None:
            missed += [
                MissedBackup(holder, item.time, item.id, own_time) for item in snapshots if item.id in candidates
            ]
        elif _has_reported_better_backup(holder, own, own_time, query) and not (query.id and candidates):
            missed.append(MissedBackup(holder, holder.backed_up_at, "", own_time))
    return max(missed, key=lambda backup: backup.time, default=None)


def _has_reported_better_backup(
    holder: VolumeHolder, own: Sequence[BackupSnapshot], own_time: datetime, query: SnapshotQuery
) -> bool:
    node_id = holder.node.node_id
    if holder.backed_up_at - own_time <= _TIME_TOLERANCE or not node_id.startswith(query.node):
        return False
    if query.latest and holder.backed_up_at > query.latest and own_time != EPOCH:
        return False

    # On a shared file system, that backup is among `own`. If it was read from a replica, it is older than its start.
    return not any(item.node == node_id and holder.backed_up_at - item.time <= MAX_BACKUP_REPLICA_AGE for item in own)


def describe_missed_backup(missed: MissedBackup, volume: str, target: str, *, replaces_primary: bool) -> str:
    """Name the node that has the backup, and the commands that restore it.

    `replaces_primary` means that the restore is to replace the data of a primary that is ready.
    """
    node = missed.holder.node.host
    kind = "a newer backup" if EPOCH < missed.own_time < missed.time else "a backup"
    text = (
        f"node {node} has {kind} of volume {volume} (taken at {missed.time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}) that the "
        f"restoring node lacks, because each node has its own repository for {target}"
    )
    if missed.holder.is_removed:
        return (
            f"{text}. That node has left the cluster: copy its repository to a node, and restore with --from DIRECTORY"
        )

    restore = ["shoal", "volume", "restore", volume, "--from", target]
    if missed.snapshot_id:
        restore += ["--snapshot", missed.snapshot_id[:8]]
    commands = [[*restore, "--on", node, "--to", f"{volume}-restored"]]
    if replaces_primary:
        commands = [["shoal", "volume", "move", volume, node], [*restore, "--in-place"]]

    condition = "To restore it" if missed.snapshot_id else "Its repository cannot be read now. Once it can"
    return f"{text}. {condition}, run `{' && '.join(map(shlex.join, commands))}`"
