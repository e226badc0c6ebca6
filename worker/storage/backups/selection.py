"""Selects the snapshot that a restore uses. All functions are pure.

The newest snapshot of a volume name is not always the right one: it may be of an empty volume that replaced a lost one, or come from a
former primary or another cluster. In those cases the user must choose.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import NamedTuple

from common.api.timestamps import parse_datetime
from common.errors import Conflict, InvalidArgument, NotFound
from common.notation.times import parse_duration_with_days
from common.protocol.backup_api import SNAPSHOT_ID_PREFIX
from worker.storage.backups.snapshots import (
    EMPTY_TAG,
    BackupSnapshot,
    find_stale_snapshots,
    format_snapshot_time,
    group_by_lineage,
    lineage_start_time,
)

# after this period, restore defaults to a recreated volume's newest backup
RECREATION_WARNING_PERIOD = timedelta(days=7)
_SECOND = timedelta(seconds=1)
_Lineage = Sequence[BackupSnapshot]  # oldest first


class SnapshotQuery(NamedTuple):
    """Describes the snapshot to restore.

    - `id`, `node`: prefixes of the snapshot's ID and of its node's ID.
    - `latest`: the upper bound of its time.
    - `lineage`: the lineage of the existing volume, if any.
    - `origins`: the restoring node's ID and cluster tag.
    """

    id: str = ""
    node: str = ""
    latest: datetime | None = None
    lineage: str = ""
    origins: Collection[str] = ()


def parse_restore_time(at: str) -> datetime | None:
    """Parse a time or a duration before now, which may have days. Return None for "". Raises InvalidArgument."""
    if "d" in at:
        with suppress(ValueError):
            at = f"{parse_duration_with_days(at)}ns"
    return parse_datetime(at) if at else None


def parse_restore_point(at: str) -> SnapshotQuery:
    """Parse a time, a duration before now or `snapshot:ID`. Raises InvalidArgument."""
    if not at.startswith(SNAPSHOT_ID_PREFIX):
        return SnapshotQuery(latest=parse_restore_time(at))
    if not (id := at.removeprefix(SNAPSHOT_ID_PREFIX)):
        raise InvalidArgument("the snapshot ID is empty: list the IDs with `shoal volume snapshots TARGET`")
    return SnapshotQuery(id=id)


def select_backup_snapshot(
    snapshots: Sequence[BackupSnapshot], name: str, query: SnapshotQuery, command: str = ""
) -> BackupSnapshot:
    """Select one of the snapshots of volume `name`, which are ordered oldest first.

    Raises NotFound, or Conflict if the choice is ambiguous. The message then completes the user's `command` for each candidate.
    """
    candidates = find_restore_candidates(snapshots, query)
    if len(candidates) == 1:
        return candidates[0]
    if not candidates:
        if query.id:
            hint = f" with ID {query.id}: list the IDs with `shoal volume snapshots TARGET {name}`"
        else:
            hint = f": the oldest was taken at {format_snapshot_time(snapshots[0])}" if snapshots else ""
        raise NotFound(f"no matching snapshot of volume {name}{hint}", ("volume", name))
    if query.id:
        reason = f"more than one snapshot ID starts with {query.id}"
    elif len(group_by_lineage(candidates)) > 1:
        reason = (
            f"the backups of {name} are of different volumes with that name, and the newest may be a new, empty one"
        )
    else:
        reason = (
            f"the backups of {name} have diverged, because more than one node or cluster continued from the same data"
        )
    choices = (
        f"\n  {command or f'shoal volume restore {name}'} --snapshot {item.id[:8]}  # {_describe_snapshot(item, query)}"
        for item in candidates
    )
    raise Conflict(f"{reason}. Choose one:{''.join(choices)}", ("volume", name))


def _describe_snapshot(snapshot: BackupSnapshot, query: SnapshotQuery) -> str:
    cluster = " of another cluster" if _is_foreign(snapshot, query) else ""
    epoch = f", epoch {snapshot.epoch}" if snapshot.epoch else ""
    return f"{format_snapshot_time(snapshot)}, node {snapshot.node[:12]}{cluster}{epoch}"


def find_restore_candidates(snapshots: Sequence[BackupSnapshot], query: SnapshotQuery) -> list[BackupSnapshot]:
    """Return the snapshots that the query could mean, oldest first. There is only one unless the user must choose."""
    matches = [item for item in snapshots if item.id.startswith(query.id) and item.node.startswith(query.node)]
    if query.id:
        return matches
    if query.latest:
        # Listings show times without the fraction of a second.
        if shown := [item for item in matches if query.latest in (item.time, item.time.replace(microsecond=0))]:
            return shown[-1:]
        matches = [item for item in matches if item.time <= query.latest]
    if not matches:
        return []
    matches = _without_other_branches(matches, query)
    heads = {head.id for members in _select_lineages(matches, query) for head in _find_heads(members, query)}
    return [item for item in matches if item.id in heads]


def _select_lineages(snapshots: Sequence[BackupSnapshot], query: SnapshotQuery) -> list[_Lineage]:
    """Return the preferred lineage and its rivals. Lineages without data count only if there are no others."""
    lineages = [*group_by_lineage(snapshots).values()]
    with_data = [members for members in lineages if any(EMPTY_TAG not in item.tags for item in members)]
    eligible = with_data or lineages

    preferred = max(eligible, key=lambda members: _rank_lineage(members, query))
    rivals = [members for members in eligible if members is not preferred and _is_rival(members, preferred, query)]
    return [preferred, *rivals]


def _without_other_branches(snapshots: Sequence[BackupSnapshot], query: SnapshotQuery) -> list[BackupSnapshot]:
    """Omit what a recovered copy of this cluster, or its original, saved of a lineage that this cluster has backed up itself."""
    own_lineages = {item.lineage for item in snapshots if _is_own(item, query)}

    def is_omitted(item: BackupSnapshot) -> bool:
        if item.lineage not in own_lineages or not _is_foreign(item, query):
            return False
        return any(item.is_from_other_branch(origin) for origin in query.origins)

    return [item for item in snapshots if not is_omitted(item)]


def _rank_lineage(members: _Lineage, query: SnapshotQuery) -> tuple[bool, bool, datetime]:
    """Prefer the existing volume's lineage, then those of this node and of this cluster's schedules, then the newest."""
    is_own = any(item.node in query.origins or (item.is_scheduled and _is_own(item, query)) for item in members)
    return members[-1].lineage == query.lineage, is_own, members[-1].time


def _is_rival(other: _Lineage, preferred: _Lineage, query: SnapshotQuery) -> bool:
    """Return whether the user may want the lineage `other` instead of the preferred one."""
    newest, other_newest, started_at = preferred[-1], other[-1], lineage_start_time(preferred)
    is_current, is_own, _ = _rank_lineage(preferred, query)
    if not (is_current or is_own or any(newest.origins & item.origins for item in other if item.is_scheduled)):
        return newest.node != other_newest.node or _may_have_replaced(preferred, other, query)
    if started_at < lineage_start_time(other) and (is_current or newest.time > other_newest.time):
        return False  # the user has returned to the older lineage
    if other_newest.is_scheduled and not query.node and other_newest.cluster_tag != newest.cluster_tag:
        return True
    return _may_have_replaced(preferred, other, query)


def _may_have_replaced(members: _Lineage, other: _Lineage, query: SnapshotQuery) -> bool:
    """Return whether a lineage is recent, and took the place of `other` instead of existing in parallel on another node."""
    started_at = lineage_start_time(members)
    if query.latest or members[-1].time - started_at > RECREATION_WARNING_PERIOD:
        return False
    return other[-1].is_scheduled or other[-1].time < started_at + _SECOND


def _find_heads(members: _Lineage, query: SnapshotQuery) -> list[BackupSnapshot]:
    """Return the newest snapshot of a lineage, and that of the other branch if its history has diverged."""
    stale = find_stale_snapshots(members)
    heads = [members[-1], next(item for item in reversed(members) if item.id not in stale)]
    if _is_foreign(members[-1], query):
        heads += [item for item in members if _is_own(item, query)][-1:]
        cluster_tag = members[-1].cluster_tag
        heads += [item for item in members if item.id in stale and item.is_from_other_branch(cluster_tag)][-1:]
    return heads


def _is_own(snapshot: BackupSnapshot, query: SnapshotQuery) -> bool:
    return not snapshot.origins.isdisjoint(query.origins)


def _is_foreign(snapshot: BackupSnapshot, query: SnapshotQuery) -> bool:
    return bool(snapshot.cluster_tag and query.origins) and not _is_own(snapshot, query)
