"""Describes backup snapshots, and the tags that record which data each one holds. All functions are pure.

    cluster-ID     a schedule of this cluster took the snapshot; only such snapshots expire
    origin-ID      the cluster that took the snapshot, manually or on schedule
    lineage-ID     the volume's lineage (worker/volumes/epoch_record.py)
    epoch-N        the volume's epoch
    created-TIME   when the lineage started, in Unix seconds
    empty          the volume had no files
    size-N         the total size of its files in bytes, which restic records only since version 0.17
    after-ID       this snapshot was taken after snapshot ID, whose time lay in the future
    point-ID-N     the timeline and number in the volume's history (worker/volumes/history.py)
    lacks-ID       snapshot ID has writes that the volume had lost, so this snapshot does not replace it
    inner-volumes  the volume includes the images' VOLUMEs below its mounts
    misses-PATH    the task had files in another volume at this path below the mount (common/specs/inner_volumes.py)

A cluster's ID in these tags is its backup ID, which gets a new suffix with each recovery.

Snapshots of earlier releases have at most the first tag. They are assigned a lineage when they are listed, and are never rewritten.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

import msgspec
from msgspec.structs import replace

from common.model.cluster_backups import BACKUP_ID_SEPARATOR
from worker.volumes.epoch_record import VolumeIdentity
from worker.volumes.history import HistoryPoint, VolumeHistory

CLUSTER_TAG_PREFIX = "cluster-"
EMPTY_TAG = "empty"
INNER_VOLUMES_TAG = "inner-volumes"
_AFTER_TAG_PREFIX = "after-"
_ORIGIN_TAG = re.compile(r"(?:cluster|origin)-(.+)")
_LINEAGE_TAG = re.compile(r"lineage-([0-9a-f]{1,64})")
_EPOCH_TAG = re.compile(r"epoch-([0-9]{1,15})")
_POINT_TAG = re.compile(r"point-([0-9a-f]{1,64}-[0-9]{1,15})")
_SIZE_TAG = re.compile(r"size-([0-9]{1,18})")
_CREATED_TAG = re.compile(r"created-([0-9]{1,11})")


class BackupSnapshot(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Describes one backup of the node with ID `node`. `time` is when the volume held this data.

    `lineage` and `epoch` are set by `assign_snapshot_lineages`. `epoch` and `size` are None for a snapshot of an earlier release.
    `stored_on` is set in listings of a directory on several nodes, to the IDs of those that have the snapshot.
    """

    id: str = msgspec.field(name="ID")
    volume: str
    node: str
    time: datetime
    tags: list[str] = []
    lineage: str = ""
    epoch: int | None = None
    size: int | None = None
    stored_on: list[str] = []

    @property
    def cluster_tag(self) -> str:
        """Return the tag that the schedules of the snapshot's cluster use, or "" if the cluster is unknown."""
        cluster_id = _find_tag(_ORIGIN_TAG, self.tags)
        return cluster_id and CLUSTER_TAG_PREFIX + cluster_id

    @property
    def origins(self) -> set[str]:
        """Return the node ID and, if known, the cluster tag."""
        return {self.node, self.cluster_tag} - {""}

    def is_from_other_branch(self, cluster_tag: str) -> bool:
        """Return whether another cluster took the snapshot, which is related to that of `cluster_tag` through a recovery."""
        if self.cluster_tag == cluster_tag:
            return False
        return self.cluster_tag.partition(BACKUP_ID_SEPARATOR)[0] == cluster_tag.partition(BACKUP_ID_SEPARATOR)[0]

    @property
    def is_scheduled(self) -> bool:
        return self.cluster_tag in self.tags

    @property
    def is_volume(self) -> bool:
        """Return False for the cluster's own data, which is stored under names that no volume can have."""
        return not self.volume.startswith(".")


class RestorePlan(BackupSnapshot, frozen=True, kw_only=True):
    """Describes the snapshot that a restore would use, and what the user should know before it starts."""

    warnings: list[str] = []
    missed_backup: str = ""  # the warning that another node has a newer backup
    may_not_fit: bool = False  # the last warning is about space
    space_error: str = ""  # set if the disk can spare nothing, so that the restore would certainly fail


def format_snapshot_tags(identity: VolumeIdentity, created_at: datetime, cluster_id: str) -> list[str]:
    return [
        f"origin-{cluster_id}",
        f"lineage-{identity.lineage}",
        f"epoch-{identity.epoch}",
        f"created-{int(created_at.timestamp())}",
    ]


def format_size_tag(size: int) -> str:
    return f"size-{size}"


def parse_snapshot_size(tags: Sequence[str]) -> int | None:
    size = _find_tag(_SIZE_TAG, tags)
    return int(size) if size else None


def parse_snapshot_identity(tags: Sequence[str]) -> VolumeIdentity | None:
    lineage, epoch = _find_tag(_LINEAGE_TAG, tags), _find_tag(_EPOCH_TAG, tags)
    return VolumeIdentity(lineage, int(epoch)) if lineage and epoch else None


def _find_tag(pattern: re.Pattern[str], tags: Iterable[str]) -> str:
    return next((match[1] for tag in tags if (match := pattern.fullmatch(tag))), "")


def assign_snapshot_lineages(snapshots: Iterable[BackupSnapshot]) -> list[BackupSnapshot]:
    """Return the snapshots, oldest first, with `lineage` and `epoch` set."""
    by_volume = defaultdict[str, list[BackupSnapshot]](list)
    for snapshot in snapshots:
        identity = parse_snapshot_identity(snapshot.tags)
        by_volume[snapshot.volume].append(
            replace(snapshot, lineage=identity.lineage, epoch=identity.epoch) if identity else snapshot
        )
    assigned = (snapshot for group in by_volume.values() for snapshot in _adopt_untagged_snapshots(group))
    return _sort_oldest_first(assigned)


def format_ordering_tags(existing: Iterable[BackupSnapshot], now: datetime) -> list[str]:
    """Return the tags that mark a new snapshot as newer than the `existing` ones, whichever of them had the wrong clock."""
    return [_after_tag(snapshot) for snapshot in existing if snapshot.time > now]


def format_history_tags(history: VolumeHistory, lineage: str, existing: Iterable[BackupSnapshot]) -> list[str]:
    """Return the tags that place a new snapshot in `history`, and that name the last one of each timeline that it lacks."""
    lacking: dict[str, BackupSnapshot] = {}
    for snapshot in existing:
        timeline, _, number = _find_tag(_POINT_TAG, snapshot.tags).partition("-")
        if not timeline or snapshot.lineage != lineage:
            continue
        if not history.includes(HistoryPoint(timeline, int(number)), snapshot.epoch or 0):
            lacking[timeline] = snapshot

    tags = [format_lacks_tag(snapshot) for snapshot in lacking.values()]
    if head := history.head:
        tags.append(f"point-{head.timeline}-{head.number}")
    return tags


def format_lacks_tag(snapshot: BackupSnapshot) -> str:
    return f"lacks-{snapshot.id[:12]}"


def _after_tag(snapshot: BackupSnapshot) -> str:
    return _AFTER_TAG_PREFIX + snapshot.id[:12]


def _sort_oldest_first(snapshots: Iterable[BackupSnapshot]) -> list[BackupSnapshot]:
    """Sort by time, but put each snapshot before the first one that is tagged as taken after it."""
    by_time = sorted(snapshots, key=lambda snapshot: snapshot.time)
    first_use: dict[str, datetime] = {}
    for snapshot in by_time:
        for tag in snapshot.tags:
            first_use.setdefault(tag, snapshot.time)

    def position(snapshot: BackupSnapshot) -> datetime:
        if successor_time := first_use.get(_after_tag(snapshot)):
            return successor_time - datetime.resolution
        return snapshot.time

    return sorted(by_time, key=position)


def _adopt_untagged_snapshots(snapshots: Sequence[BackupSnapshot]) -> Iterable[BackupSnapshot]:
    """Assign each untagged snapshot of one volume to the latest lineage that had started on its node or cluster by then.

    If there is none, the snapshot may be all that is left of a lost volume. It then gets a lineage that is derived from its origin.
    """
    clusters = {snapshot.node: snapshot.cluster_tag for snapshot in snapshots if snapshot.is_scheduled}
    tagged = [
        (lineage_start_time(members), lineage, {origin for member in members for origin in member.origins})
        for lineage, members in group_by_lineage(snapshots).items()
        if lineage
    ]
    for snapshot in snapshots:
        if snapshot.lineage:
            yield snapshot
            continue
        origin = snapshot.cluster_tag or clusters.get(snapshot.node, snapshot.node)
        started = [
            (start, lineage)
            for start, lineage, origins in tagged
            if start <= snapshot.time and not origins.isdisjoint((origin, snapshot.node))
        ]
        derived = hashlib.sha256(f"{origin}/{snapshot.volume}".encode()).hexdigest()[:16]
        yield replace(snapshot, lineage=max(started)[1] if started else derived)


def group_by_lineage(snapshots: Iterable[BackupSnapshot]) -> dict[str, list[BackupSnapshot]]:
    groups = defaultdict[str, list[BackupSnapshot]](list)
    for snapshot in snapshots:
        groups[snapshot.lineage].append(snapshot)
    return dict(groups)


def lineage_start_time(members: Iterable[BackupSnapshot]) -> datetime:
    """Return when the lineage of these snapshots started, or else the time of the oldest one, in whole seconds."""
    times = (
        datetime.fromtimestamp(int(created), UTC) if (created := _find_tag(_CREATED_TAG, member.tags)) else member.time
        for member in members
    )
    return min(times).replace(microsecond=0)


def find_stale_snapshots(members: Iterable[BackupSnapshot]) -> set[str]:
    """Return the IDs of the snapshots that a former primary took after a later epoch was backed up.

    `members` are the snapshots of one lineage, oldest first.
    """
    stale, highest_epoch = set(), 0
    for member in members:
        if member.epoch is not None:
            highest_epoch = max(highest_epoch, member.epoch)
            if member.epoch < highest_epoch:
                stale.add(member.id)
    return stale


def format_snapshot_time(snapshot: BackupSnapshot) -> str:
    return f"{snapshot.time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
