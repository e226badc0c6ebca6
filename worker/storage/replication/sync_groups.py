"""Decides which volumes are synced together, so that a task finds them at one moment after a failover. It has no clock and no I/O.

1. Volumes form a sync group if a task writes to them, and they have the same nodes and `every`, `pause: on` and no hooks. Any other
   volume is a group of one. A job groups only volumes that no service writes to, so that its runs do not interrupt other syncs.
2. A volume that has no writer at the moment keeps its group, because the last writes of a stopped task must arrive together too.
3. A group is separated if its pause reaches the limit, or if the budgets keep allowing it only rare syncs (schedule.py).
4. It is joined again after SEPARATION_SECONDS at the earliest, once its volumes together cost at most half of those limits.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from common.model import Task, TaskState, VolumePlacement, VolumePlacementSpec
from common.model.volume_placement import SEPARATE_FOR_COST, SEPARATE_FOR_PAUSE, SEPARATE_FOR_VERSION
from common.specs.volume_names import SLOT_TEMPLATE
from worker.engine.lifecycle.freezer import MAX_FREEZE_SECONDS
from worker.storage.replication.catch_up_group import CatchUpGroup
from worker.storage.replication.schedule import VolumeSyncSchedule, sync_interval

SEPARATION_SECONDS = 600.0
MAX_GROUP_COOLDOWN = 30.0  # seconds, or twice the interval; a somewhat older moment is better than a mix of two
_MAX_GROUP_FREEZE = MAX_FREEZE_SECONDS - 1  # seconds
_REJOIN_SHARE = 0.5

VolumeNames = tuple[str, ...]  # sorted


@dataclass(eq=False)
class SyncGroup:
    """Tracks the syncs of a group for as long as it has the same volumes. Its collections are keyed by node ID."""

    names: VolumeNames
    schedule: VolumeSyncSchedule = field(default_factory=VolumeSyncSchedule)
    wakeup: asyncio.Event = field(default_factory=asyncio.Event)  # wakes the sync loop
    final_sync_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    last_freeze_seconds: float = 0.0
    commits_groups: dict[str, bool] = field(default_factory=dict)
    failed_replicas: dict[str, Exception] = field(default_factory=dict)  # of the last attempt
    deferred_replicas: set[str] = field(default_factory=set)  # likewise; their catch-ups report the result
    missed_replicas: set[str] = field(default_factory=set)  # those that the last finished attempt failed to update
    catch_ups: CatchUpGroup | None = None  # while the sync loop runs
    catch_up_errors: dict[str, str] = field(default_factory=dict)  # until the replica is updated
    unreachable_replicas: Container[str] = ()  # which the sync loop keeps current

    def __str__(self) -> str:
        return ", ".join(self.names)

    @property
    def has_freeze_timed_out(self) -> bool:
        return self.last_freeze_seconds > _MAX_GROUP_FREEZE

    def is_catching_up(self, node_id: str) -> bool:
        return self.catch_ups is not None and self.catch_ups.is_busy(node_id)

    def record_reconnection(self) -> None:
        self.schedule.record_reconnection()
        self.wakeup.set()


class _Separation(NamedTuple):
    reason: str
    since: float


class SyncGrouping:
    """Holds the sync groups of the volumes that have this node as their primary. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._placements: Mapping[str, VolumePlacement] = {}
        self._written_with: dict[str, set[str]] = {}  # by volume name: all volumes of its writers
        self._related: dict[str, VolumeNames] = {}  # by volume name: its group by rules 1 and 2
        self._separations: dict[VolumeNames, _Separation] = {}
        self._groups: dict[VolumeNames, SyncGroup] = {}

    def update(self, placements: Mapping[str, VolumePlacement], tasks: Collection[Task]) -> None:
        """Regroup the volumes of `placements`, which is keyed by name."""
        by_services = _link_written_volumes(
            task for task in tasks if task.desired_state.order <= TaskState.RUNNING.order
        )
        by_jobs = _link_written_volumes(task for task in tasks if task.desired_state is TaskState.COMPLETE)
        for name in by_jobs:
            by_jobs[name] |= self._written_with.get(name, set())  # a stopped service's group stays whole
        written_with = self._written_with | by_jobs | by_services
        self._placements = placements
        self._written_with = {name: written_with.get(name, set()) for name in placements}

        self._related = {}
        for name in placements:
            if name not in self._related:
                names = self._find_related(name)
                self._related |= dict.fromkeys(names, names)
        self._separations = {names: each for names, each in self._separations.items() if self._is_related(names)}
        self._drop_obsolete_groups()

    def _find_related(self, name: str) -> VolumeNames:
        key = _grouping_key(self._placements[name])
        found = [name]
        for current in found:  # it grows meanwhile
            mutual = [other for other in self._written_with[current] if current in self._written_with.get(other, ())]
            found += [other for other in mutual if other not in found and _grouping_key(self._placements[other]) == key]
        return tuple(sorted(found))

    def _is_related(self, names: VolumeNames) -> bool:
        return self._related.get(names[0]) == names

    def _group_names(self, name: str) -> VolumeNames:
        related = self._related.get(name, (name,))
        return (name,) if related in self._separations else related

    def _drop_obsolete_groups(self) -> None:
        current = {self._group_names(name) for name in self._placements}
        self._groups = {names: group for names, group in self._groups.items() if names in current}

    def get(self, name: str) -> SyncGroup:
        names = self._group_names(name)
        if names not in self._groups:
            self._groups[names] = SyncGroup(names)
        return self._groups[names]

    def review(self, name: str, now: float) -> bool:
        """Apply rules 3 and 4 after a sync of the volume. Return whether its group has changed."""
        related = self._related.get(name, ())
        if len(related) < 2:
            return False

        spec = self._placements[name].spec
        groups = [*{self.get(member) for member in related}]
        separation = self._separations.get(related)
        if separation is None:
            if not (reason := _find_exceeded_limit(spec, groups, share=1)):
                return False
            self._separations[related] = _Separation(reason, now)
        else:
            if now < separation.since + SEPARATION_SECONDS or _find_exceeded_limit(spec, groups, _REJOIN_SHARE):
                return False
            del self._separations[related]
        self._drop_obsolete_groups()
        return True

    def explain_separate_syncs(self, name: str) -> str:
        """Return why a failover can mix moments of the volume and the rest of its group, or ""."""
        related = self._related.get(name, ())
        if separation := self._separations.get(related):
            return separation.reason
        if len(related) < 2:
            return ""
        support = self.get(name).commits_groups
        is_supported = all(support.get(node_id, True) for node_id in self._placements[name].replicas)
        return "" if is_supported else SEPARATE_FOR_VERSION


def _link_written_volumes(tasks: Iterable[Task]) -> dict[str, set[str]]:
    """Return, for each volume that these tasks write to, all volumes of its writers."""
    written_with = defaultdict[str, set[str]](set)
    for task in tasks:
        written = _find_written_volumes(task)
        for name in written:
            written_with[name] |= written
    return written_with


def _find_written_volumes(task: Task) -> set[str]:
    if task.spec is None or task.spec.container_spec is None:
        return set()
    mounts = (mount for mount in task.spec.container_spec.mounts if mount.type == "volume" and not mount.read_only)
    return {SLOT_TEMPLATE.sub(str(task.slot), mount.source) for mount in mounts}


def _grouping_key(placement: VolumePlacement) -> Hashable:
    """Return a value that is equal for volumes that can be synced together."""
    spec = placement.spec
    has_destination = placement.replicas or placement.move_target
    if not has_destination or not spec.pause or spec.pre_copy or spec.post_copy or placement.revert_to:
        return spec.name
    return spec.every, frozenset(placement.replicas), placement.move_target, placement.closed


def _find_exceeded_limit(spec: VolumePlacementSpec, groups: Sequence[SyncGroup], share: float) -> str:
    """Return the reason for a separation if the groups together exceed this share of a limit, or ""."""
    if sum(group.last_freeze_seconds for group in groups) > share * _MAX_GROUP_FREEZE:
        return SEPARATE_FOR_PAUSE
    max_cooldown = max(MAX_GROUP_COOLDOWN, 2 * sync_interval(spec))
    if sum(group.schedule.sustained_cooldown for group in groups) > share * max_cooldown:
        return SEPARATE_FOR_COST
    return ""
