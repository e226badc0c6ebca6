"""Defines the snapshots of cluster backups, and selects the snapshots that a recovery restores. All functions are pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime

from common.errors import Conflict, NotFound
from common.protocol.cluster_recovery import BackupInventory, InventoryVolume
from worker.storage.backups.selection import SnapshotQuery, find_restore_candidates
from worker.storage.backups.snapshots import BackupSnapshot, format_snapshot_time
from worker.storage.recovery.branches import (
    StoredBranch,
    group_by_branch,
    select_branch,
)

CLUSTER_SNAPSHOT_NAME = ".cluster"  # not a valid volume name
STATE_FILE, BLOBS_DIR = "cluster.backup", "blobs"
_SERIES_TAG = re.compile(r"series-(\w+)-\d+")


def format_series_tag(cluster_id: str, series: int) -> str:
    return f"series-{cluster_id}-{series}"


def backed_up_cluster_id(snapshot: BackupSnapshot) -> str:
    """Return the ID of the cluster whose state the snapshot holds, or "" for any other snapshot."""
    tags = snapshot.tags if snapshot.volume == CLUSTER_SNAPSHOT_NAME else ()
    return next((match[1] for tag in tags if (match := _SERIES_TAG.fullmatch(tag))), "")


def find_cluster_branches(snapshots: Sequence[BackupSnapshot], cluster_id: str) -> dict[str, StoredBranch]:
    return group_by_branch(cluster_id, [item for item in snapshots if backed_up_cluster_id(item) == cluster_id])


def select_cluster_snapshot(
    snapshots: Sequence[BackupSnapshot], cluster: str, latest: datetime | None, backup_id: str = ""
) -> BackupSnapshot:
    """Select the newest backup up to `latest` of the cluster whose ID starts with `cluster`. `snapshots` are ordered oldest first.

    Raises NotFound, or Conflict if several clusters or branches match.
    """
    backups = [item for item in snapshots if backed_up_cluster_id(item)]
    if not backups:
        raise NotFound(
            "the repository has no cluster backup: create a new cluster, and restore its volumes with `shoal volume restore`"
        )
    newest = {backed_up_cluster_id(item): item for item in backups}
    matches = [id for id in newest if id.startswith(cluster)]
    if len(matches) != 1:
        choices = "".join(
            f"\n  --cluster {id}  # last backup at {format_snapshot_time(item)}" for id, item in newest.items()
        )
        if matches:
            raise Conflict(f"the repository has backups of several clusters. Choose one:{choices}")
        raise NotFound(f"the repository has no backup of cluster {cluster}. Choose another:{choices}")

    branches = find_cluster_branches(backups, matches[0])
    branch = select_branch(branches, snapshots, backup_id)
    history = [*branch.backups]
    while parent := branches.pop(branch.parent, None):
        inherited = [item for item in parent.backups if item.time.replace(microsecond=0) <= branch.started_at]
        history = inherited + history
        branch = parent

    # Listings show times without the fraction of a second.
    if early_enough := [item for item in history if latest is None or item.time.replace(microsecond=0) <= latest]:
        return early_enough[-1]
    raise NotFound(f"no cluster backup is that old: the oldest was taken at {format_snapshot_time(history[0])}")


def select_volume_snapshot(
    snapshots: Sequence[BackupSnapshot],
    volume: InventoryVolume,
    origins: Collection[str],
    state_time: datetime,
    latest: datetime | None,
) -> BackupSnapshot:
    """Select the snapshot of a volume that the cluster with these `origins` had at `state_time`.

    Raises NotFound or Conflict, with a message that continues "not restored:".
    """

    def may_be_current(item: BackupSnapshot) -> bool:
        if item.lineage == volume.lineage:
            return True
        is_replaced = bool(volume.lineage) and item.epoch is not None and item.time < state_time
        return not is_replaced and item.cluster_tag in ("", *origins)

    named = [item for item in snapshots if item.volume == volume.name]
    if not named:
        raise NotFound("it has no backup")
    if not (current := [*filter(may_be_current, named)]):
        raise NotFound("its backups are of another volume with that name")
    candidates = find_restore_candidates(current, SnapshotQuery(latest=latest, lineage=volume.lineage, origins=origins))
    if not candidates:
        raise NotFound(f"its oldest backup was taken at {format_snapshot_time(current[0])}")
    if len(candidates) > 1:
        raise Conflict("its backups have diverged, so choose one with `shoal volume restore`")
    return candidates[0]


def find_services_without_data(inventory: BackupInventory, restored: Collection[str]) -> Mapping[str, str]:
    """Return why each service would start without its data if only the `restored` volumes exist, by service name."""
    reasons = {name: f"bind mount {paths[0]} is in no backup" for name, paths in inventory.host_paths.items()}
    for volume in inventory.volumes:
        if volume.name not in restored:
            reasons |= dict.fromkeys(volume.services, f"volume {volume.name} is not restored")
    return dict(sorted(reasons.items()))
