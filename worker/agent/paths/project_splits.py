"""Runs the copies of worker/volumes/project_split.py when tasks start and stop."""

from __future__ import annotations

import asyncio
from pathlib import Path

import structlog

from common.errors import NotFound
from common.project_paths import (
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    DATA_PATH,
    PATH_KIND_LABEL,
    SEED,
    is_root_volume,
    path_below,
    path_of_volume,
    root_volume_around,
    stack_of_project_volume,
)
from common.projectfiles.path_history import original_path
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_split import PathSplit, begin_split, copy_split_files, create_mount_point, read_splits

log = structlog.get_logger()


class ProjectVolumeSplitter:
    """Locks a path's volume before that of `.`. The callers of `begin` and `copy_files` hold the first lock, and handle OSError."""

    def __init__(self, volumes: LocalVolumeStore) -> None:
        self._volumes = volumes

    async def begin(self, point: MountPoint, container: Container) -> None:
        root = root_volume_around(point.name)
        if root not in self._volumes.names() or point.labels.get(PATH_KIND_LABEL) != DATA_PATH:
            return
        path = original_path(str(path_of_volume(stack_of_project_volume(root), point.name)))
        split = PathSplit(path, needs_delivered_files=point.labels.get(CONTENT_POLICY_LABEL) != SEED)
        nested_at = _find_nested_paths(container, point)
        async with self._volumes.lock_volume(root):
            await asyncio.to_thread(
                begin_split, self._directory(root), self._directory(point.name), point.name, split, nested_at
            )

    async def create_mount_points(self, container: Container) -> None:
        """Create those that an older image of `.` lacks. The runtime cannot do so in a read-only mount."""
        read_only = (point for point in container.record.mounts if not point.rw)
        for point in read_only:
            root = root_volume_around(point.name)
            for path in _find_nested_paths(container, point):
                async with self._volumes.lock_volume(root):
                    await asyncio.to_thread(
                        create_mount_point, self._directory(root), self._directory(point.name), path
                    )

    async def copy_files(self, name: str) -> None:
        root = root_volume_around(name)
        if root not in self._volumes.names():
            return
        async with self._volumes.lock_volume(root):
            conflicts = await asyncio.to_thread(copy_split_files, self._directory(root), self._directory(name), name)
        if conflicts:
            log.warning("kept two versions of a path's files", volume=name, other_volume=root, files=len(conflicts))

    async def copy_last_writes(self, stopped: Container) -> None:
        """Copy what a container has written to the volume of `.`. After an error, the next start of a task tries again."""
        roots = {point.name for point in stopped.record.mounts if point.rw and is_root_volume(point.name)}
        for root in roots:
            try:
                await self._copy_all_paths(root)
            except (OSError, NotFound) as error:
                log.warning("failed to copy files to the volume of their path", volume=root, error=str(error))

    async def _copy_all_paths(self, root: str) -> None:
        for name in await asyncio.to_thread(read_splits, self._directory(root)):
            if name in self._volumes.names() and root_volume_around(name) == root:
                async with self._volumes.lock_volume(name):
                    await self.copy_files(name)

    def _directory(self, name: str) -> Path:
        return Path(self._volumes.get(name).mountpoint)


def _find_nested_paths(container: Container, point: MountPoint) -> list[str]:
    """Return the project paths that `point` covers in the container's mounts of the volume of `.`."""
    root = root_volume_around(point.name)
    if not root:
        return []

    paths = []
    for outer in container.record.mounts:
        relative = path_below(outer.destination, point.destination)
        if outer.name == root and relative:
            paths.append(f"{outer.subpath}/{relative}".removeprefix(f"{CONTENT_NAME}/"))
    return paths
