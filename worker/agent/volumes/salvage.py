"""Provides the mounts of a task that runs a service on copies of set-aside volumes (common/model/salvage.py).

In place of each of the service's mounts, the task gets the first of these that applies:

1. For a volume that was set aside, a private copy.
2. For a project path, a private volume with the project's files.
3. For a regular file, and for a small read-only directory or volume without sockets or devices, the original, read-only.
4. For any other volume or directory, an empty volume.
5. Nothing for a socket, a device, a missing path, or in place of a kernel file system.

A private volume is named and labeled after its task, and is removed with it, or by the next daemon if the task has no container.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import structlog
from msgspec.structs import replace

from common.errors import Conflict, NoSpace, Unavailable
from common.model import Task
from common.model.salvage import SalvageMount, SalvagePlan
from common.model.shared import BindOptions, Mount, VolumeOptions
from common.project_paths import PATH_KIND_LABEL
from common.specs.bind_mounts import can_hold_data, is_within
from common.text.sizes import format_size
from worker.images.diff import disk_usage
from worker.storage.replication.free_space import available_replica_space
from worker.storage.replication.reflink import supports_reflink
from worker.volumes.base import INNER_VOLUMES_LABEL
from worker.volumes.copying import copy_directory
from worker.volumes.local import LocalVolumeStore

SALVAGE_TASK_LABEL = "shoal.salvage-task"  # on a private volume
MAX_SHARED_ENTRIES = 10_000  # a larger directory is not searched for sockets
_KERNEL_PATHS = ("/dev", "/proc", "/sys")

log = structlog.get_logger()


class SalvageVolumes:
    """Owns the private volumes. `is_service_active` takes a service ID, and ends a copy once its job is removed."""

    def __init__(self, volumes: LocalVolumeStore, is_service_active: Callable[[str], bool]) -> None:
        self._volumes = volumes
        self._is_service_active = is_service_active
        self._names: dict[str, list[str]] = {}  # by task ID

    async def recover(self, tasks_with_containers: Collection[str]) -> None:
        self._names = {}
        for info in self._volumes.list():
            task_id = (info.labels or {}).get(SALVAGE_TASK_LABEL, "")
            if task_id and info.name.startswith(_name_prefix(task_id)):
                self._names.setdefault(task_id, []).append(info.name)
        for task_id in self._names.keys() - {*tasks_with_containers}:
            await self.remove(task_id)

    @asynccontextmanager
    async def prepare(self, task: Task, mounts: list[Mount]) -> AsyncIterator[list[Mount]]:
        """Yield the mounts with which to create the task's container. Raises NotFound, NoSpace, Unavailable."""
        if task.salvage is None:
            yield mounts
            return

        try:
            async with AsyncExitStack() as holds:
                private = await self._create_private_volumes(task, task.salvage, mounts, holds)
                planned = {mount.target: mount for mount in task.salvage.mounts}
                resolved = [await self._resolve(mount, planned.get(mount.target), private) for mount in mounts]
                yield [mount for mount in resolved if mount]
        except BaseException:
            await self.remove(task.id)
            raise

    async def remove(self, task_id: str) -> None:
        for name in self._names.pop(task_id, ()):
            try:
                await self._volumes.remove(name, force=True)
            except (Conflict, OSError) as error:
                log.warning("failed to remove a copy of set-aside data", volume=name, error=str(error))

    async def _create_private_volumes(
        self, task: Task, plan: SalvagePlan, mounts: Sequence[Mount], holds: AsyncExitStack
    ) -> dict[str, str]:
        """Return their names, by the volume that each stands in for. `holds` keeps them from being pruned."""
        project_paths = {mount.target for mount in mounts if _is_project_path(mount)}
        originals = {each.volume: each.copy_of for each in plan.mounts if each.copy_of or each.target in project_paths}
        private = {volume: f"{_name_prefix(task.id)}{number}" for number, volume in enumerate(originals)}
        self._names[task.id] = [*private.values()]

        async with AsyncExitStack() as source_holds:
            copies: dict[Path, Path] = {}
            for volume, aside in originals.items():
                labels = {SALVAGE_TASK_LABEL: task.id}
                if self._volumes.has_inner_volumes_label(aside):
                    labels[INNER_VOLUMES_LABEL] = ""
                await self._volumes.create(private[volume], labels=labels)
                target = await self._hold(private[volume], task, holds)
                if aside:
                    copies[await self._hold(aside, task, source_holds)] = target
            await self._copy(task, copies)
        return private

    async def _hold(self, name: str, task: Task, holds: AsyncExitStack) -> Path:
        """Keep the volume from being removed or renamed until `holds` closes, and return its directory."""
        user = f"salvage-{task.id}"
        directory = await self._volumes.acquire(name, user)
        holds.push_async_callback(self._volumes.release, name, user)
        return directory

    async def _copy(self, task: Task, copies: Mapping[Path, Path]) -> None:
        def check() -> None:
            if not self._is_service_active(task.service_id):
                raise Unavailable("the task was shut down while the set-aside data was being copied")
            if not all(map(available_replica_space, copies.values())):
                raise NoSpace("the copy of the set-aside data has reached the disk's reserve: free some space")

        await asyncio.to_thread(_require_space, copies)
        for source, target in copies.items():
            await copy_directory(source, target, check)

    async def _resolve(self, empty: Mount, planned: SalvageMount | None, private: Mapping[str, str]) -> Mount | None:
        if planned is None:
            return empty
        if planned.volume in private:
            options = replace(empty.volume_options or VolumeOptions(), subpath=planned.subpath)
            return replace(empty, source=private[planned.volume], volume_options=options)

        path = planned.host_path or self._find_plain_volume(planned)
        can_share = await asyncio.to_thread(_can_share, path, allow_directory=empty.read_only) if path else False
        if can_share:
            bind_options = BindOptions(non_recursive=True)
            return Mount(type="bind", source=path, target=empty.target, read_only=True, bind_options=bind_options)
        if planned.host_path and not await asyncio.to_thread(os.path.isdir, path):
            return None
        return None if is_within(empty.target, _KERNEL_PATHS) else empty

    def _find_plain_volume(self, planned: SalvageMount) -> str:
        """Return the directory of a local volume that is mounted whole, or ""."""
        if planned.subpath or planned.volume not in self._volumes.names():
            return ""
        info = self._volumes.get(planned.volume)
        return "" if info.options else info.mountpoint


def _name_prefix(task_id: str) -> str:
    return f"salvage-{task_id}-"


def _is_project_path(mount: Mount) -> bool:
    return mount.volume_options is not None and PATH_KIND_LABEL in mount.volume_options.labels


def _require_space(copies: Mapping[Path, Path]) -> None:
    """Raise NoSpace unless the copies fit above the reserve. Reflinks need no space for the data."""
    target = next(iter(copies.values()))  # all volumes are on one file system
    available = available_replica_space(target)
    if available and supports_reflink(target):
        return

    needed = sum(map(disk_usage, copies))
    if needed >= available:
        raise NoSpace(
            f"a copy of the set-aside data needs {format_size(needed, 3)}, but its node has only "
            f"{format_size(available, 3)} above the disk's reserve: free some space"
        )


def _can_share(path: str, *, allow_directory: bool) -> bool:
    """Return whether a read-only mount of the path only lets the task read files. It would not keep it from using a socket."""
    resolved = os.path.realpath(path)
    try:
        if stat.S_ISREG(os.stat(resolved).st_mode):
            return True
        return allow_directory and can_hold_data(resolved) and _has_only_files(resolved)
    except OSError:
        return False


def _has_only_files(directory: str) -> bool:
    pending = [directory]
    count = 0
    while pending:
        with os.scandir(pending.pop()) as entries:
            for entry in entries:
                count += 1
                if count > MAX_SHARED_ENTRIES:
                    return False
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)
                elif not (entry.is_symlink() or entry.is_file(follow_symlinks=False)):
                    return False
    return True
