"""Finds the paths below a volume's mount that its backup misses, and what a restore does about them (common/specs/inner_volumes.py)."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

from common.compose.names import STACK_LABEL
from common.specs.inner_volumes import describe_missed_paths, find_outer_mount, parse_missed_paths
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, Container
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.storage.backups.snapshots import INNER_VOLUMES_TAG, BackupSnapshot
from worker.volumes.content import has_only_directories
from worker.volumes.local import LocalVolumeStore


async def find_missed_paths(volumes: LocalVolumeStore, name: str, tasks: Sequence[Container]) -> list[str]:
    """Return the paths at which the volume's tasks have files in a volume that only their image declares."""
    directories = {}
    for container in _select_current_tasks(tasks):
        for point in container.record.mounts:
            is_anonymous = point.anonymous or MOUNT_PATH_LABEL in point.labels
            outer = find_outer_mount(container.host_config.mounts, point.destination) if is_anonymous else None
            if outer is not None and outer.source == name and point.name in volumes.names():
                directories[volumes.get(point.name).mountpoint] = point.destination

    paths = set()
    for directory, path in directories.items():
        if not await asyncio.to_thread(has_only_directories, directory):
            paths.add(path)
    return sorted(paths)


def _select_current_tasks(writers: Sequence[Container]) -> Iterator[Container]:
    """Yield each service's running tasks, or else its last one."""
    by_service = defaultdict[str, list[Container]](list)
    for writer in sorted(writers, key=lambda writer: writer.record.created):
        by_service[writer.labels.get(SERVICE_LABEL, "")].append(writer)

    for tasks in by_service.values():
        yield from [task for task in tasks if task.running] or tasks[-1:]


def carry_over_missed_paths(snapshots: Sequence[BackupSnapshot], lineage: str) -> list[str]:
    """Return the paths that the lineage's newest snapshot misses. Without a task, as after `down`, nothing else records them."""
    own = [snapshot for snapshot in snapshots if snapshot.lineage == lineage]
    return parse_missed_paths(own[-1].tags) if own else []


def describe_incomplete_snapshot(snapshot: BackupSnapshot) -> str:
    """Return the warning for a restore of the snapshot, or "" if it misses nothing."""
    missed = describe_missed_paths(snapshot.tags)
    return missed and f"snapshot {snapshot.id[:8]} of volume {snapshot.volume} {missed}"


def restores_with_inner_volumes(
    volumes: LocalVolumeStore, snapshot: BackupSnapshot, name: str, find_writers: Callable[[str], Sequence[Container]]
) -> bool:
    """Return whether the volume `name` includes inner volumes once the snapshot is restored into it.

    A volume that did so continues to, unless that would hide its service's anonymous volume, which may have what the snapshot misses.
    """
    if INNER_VOLUMES_TAG in snapshot.tags:
        return True
    if name in volumes.names():
        own_paths = _list_anonymous_paths(volumes, name, find_writers(name))
        if not own_paths.isdisjoint(parse_missed_paths(snapshot.tags)):
            return False
    return volumes.includes_inner_volumes(name)


def _list_anonymous_paths(volumes: LocalVolumeStore, name: str, writers: Sequence[Container]) -> set[str]:
    """Return the paths of the anonymous volumes of the volume's services or, if it has no tasks, of its stack."""
    label = SERVICE_NAME_LABEL
    owners = {writer.labels[label] for writer in writers if label in writer.labels}
    if not owners:
        label = STACK_LABEL
        owners = {(volumes.get(name).labels or {}).get(label, "")}

    label_sets = (volume.labels or {} for volume in volumes.list())
    return {
        labels[MOUNT_PATH_LABEL] for labels in label_sets if MOUNT_PATH_LABEL in labels and labels.get(label) in owners
    }
