"""Distinguishes the backups of a cluster from those of its recovered copies, which have the same cluster ID. All functions are pure.

Each recovery starts a branch with its own backup ID. After a real loss, the new branch continues its parent. After a drill, the
parent keeps taking backups, and the new branch is abandoned.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from common.errors import Conflict, NotFound
from common.model import EPOCH
from common.model.cluster_backups import BackupBranch
from worker.storage.backups.snapshots import CLUSTER_TAG_PREFIX, BackupSnapshot, format_snapshot_time

_BRANCH_TAG = re.compile(r"branch-(?P<id>[\w.]+)-(?P<parent>[\w.]+)-(?P<started>\d{1,11})")


class StoredBranch(NamedTuple):
    """Describes a branch in a repository. `backups` are its cluster backups, oldest first. The original cluster has no `parent`."""

    id: str
    parent: str
    started_at: datetime
    backups: Sequence[BackupSnapshot]

    @property
    def last_backup_at(self) -> datetime:
        return self.backups[-1].time

    @property
    def cluster_tags(self) -> set[str]:
        """Return the tags of its volume snapshots. A standalone node's tag changes when it creates a cluster."""
        return {item.cluster_tag for item in self.backups}


def format_branch_tag(branch: BackupBranch) -> str:
    return f"branch-{branch.id}-{branch.parent}-{int(branch.started_at.timestamp())}"


def group_by_branch(cluster_id: str, backups: Sequence[BackupSnapshot]) -> dict[str, StoredBranch]:
    """Group the cluster backups that have one cluster ID by their backup ID."""
    by_tag = defaultdict[str, list[BackupSnapshot]](list)
    for backup in backups:
        by_tag[next(filter(_BRANCH_TAG.fullmatch, backup.tags), "")].append(backup)

    branches = {}
    for tag, members in by_tag.items():
        if match := _BRANCH_TAG.fullmatch(tag):
            started_at = datetime.fromtimestamp(int(match["started"]), UTC)
            branches[match["id"]] = StoredBranch(match["id"], match["parent"], started_at, members)
        else:
            branches[cluster_id] = StoredBranch(cluster_id, "", EPOCH, members)
    return branches


def select_branch(
    branches: Mapping[str, StoredBranch], snapshots: Sequence[BackupSnapshot], backup_id: str
) -> StoredBranch:
    """Select the branch with `backup_id`, or else the one that was in use last. Raises NotFound, or Conflict if that is unclear."""
    if backup_id:
        if backup_id not in branches:
            raise NotFound(f"no backup has the backup ID {backup_id}. Choose another:{_format_choices(branches)}")
        return branches[backup_id]

    ended: set[str] = set()
    for child in branches.values():
        parent = branches.get(child.parent)
        if parent is None:
            continue
        if _last_activity(parent, child, snapshots).replace(microsecond=0) <= child.started_at:
            ended.add(parent.id)  # the child replaced it
        elif parent.last_backup_at > _last_activity(child, parent, snapshots):
            ended.add(child.id)  # the parent outlived it

    remaining = [branch for branch in branches.values() if branch.id not in ended]
    if len(remaining) != 1:
        raise Conflict(
            "the cluster was recovered before, and more than one copy of it took backups afterward. "
            f"Choose one:{_format_choices(branches)}"
        )
    return remaining[0]


def _last_activity(branch: StoredBranch, other: StoredBranch, snapshots: Sequence[BackupSnapshot]) -> datetime:
    """Return the time of the branch's last snapshot that cannot be from `other`. After `cluster restore`, both have the same tag."""
    tags = branch.cluster_tags - other.cluster_tags
    last_by_volume = {item.volume: item.time for item in snapshots if item.cluster_tag in tags}
    return max([branch.last_backup_at, *last_by_volume.values()])


def _format_choices(branches: Mapping[str, StoredBranch]) -> str:
    lines = []
    for branch in branches.values():
        origin = f"recovered at {branch.started_at:%Y-%m-%dT%H:%M:%SZ}" if branch.parent else "the original"
        last = format_snapshot_time(branch.backups[-1])
        lines.append(f"\n  --backup-id {branch.id}  # {origin}, last cluster backup at {last}")
    return "".join(lines)


def find_inherited_tags(history: Sequence[BackupBranch], branches: Mapping[str, StoredBranch]) -> dict[str, datetime]:
    """Return the cluster tags of a branch's ancestors, each with the time up to which the branch inherited its snapshots."""
    inherited = {}
    for step in history:
        parent = branches.get(step.parent)
        tags = parent.cluster_tags if parent else {CLUSTER_TAG_PREFIX + step.parent}
        inherited.update(dict.fromkeys(tags, step.inherits_until))
    return inherited


def select_branch_history(
    snapshots: Sequence[BackupSnapshot], cluster_id: str, own_tags: Collection[str], inherited: Mapping[str, datetime]
) -> list[BackupSnapshot]:
    """Omit the snapshots of the cluster's other branches, except for the inherited ones."""

    def is_included(item: BackupSnapshot) -> bool:
        if item.cluster_tag in own_tags:
            return True
        if item.cluster_tag in inherited:
            return item.time.replace(microsecond=0) <= inherited[item.cluster_tag]
        return not item.is_from_other_branch(CLUSTER_TAG_PREFIX + cluster_id)

    return [item for item in snapshots if is_included(item)]
