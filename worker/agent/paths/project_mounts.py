"""Prepares the mounts that stand in for a project's paths (common/projectfiles) before a task's container starts.

Files are delivered at the start, not when the container is created, because the task that it replaces is still running then. A task
delivers only the stack's current generation (manager/state/stacks/path_files.py). A running task does so when a rollback returns to its
files.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import structlog

from common.errors import Unavailable
from common.model import Task
from common.model.stack import FilesGeneration
from common.project_paths import (
    CONFIG_FILE,
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    FILES_IMAGE_LABEL,
    FILES_SUBPATH_LABEL,
    PATH_KIND_LABEL,
    is_files_image,
    is_root_volume,
)
from common.specs.project_mounts import project_volume_mounts
from worker.agent.paths.project_splits import ProjectVolumeSplitter
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.engine.synced_mounts import SyncedMounts
from worker.images.layout import translate_disk_full
from worker.images.store import LocalImageStore
from worker.runtime.capabilities import resolve_capabilities
from worker.runtime.users import resolve_user
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_access import (
    find_application_accounts,
    grant_image_access,
    grant_volume_access,
    is_root_only_target,
)
from worker.volumes.project_content import (
    ROOT,
    Owner,
    deliver_files,
    deliver_no_files,
    is_delivered,
    prepare_mount_source,
)
from worker.volumes.project_tree import read_manifest

log = structlog.get_logger()


class ProjectMountPreparer:
    def __init__(self, images: LocalImageStore, volumes: LocalVolumeStore, synced_mounts: SyncedMounts) -> None:
        self._images = images
        self._volumes = volumes
        self._synced_mounts = synced_mounts
        self._splitter = ProjectVolumeSplitter(volumes)
        self._generations: dict[str, FilesGeneration] = {}  # by volume

    def adopt_generations(self, task: Task) -> None:
        for volume in project_volume_mounts(task.spec):
            self._generations.pop(volume, None)
        self._generations.update(task.project_files or {})

    async def update_running(self, container: Container) -> None:
        """Deliver the current generations that a started container was deployed with. Raises NoSpace and Unavailable."""
        if container.state.status not in ("running", "paused"):
            return
        for point in container.record.mounts:
            generation = self._generations.get(point.name)
            if generation and generation.image == point.labels.get(FILES_IMAGE_LABEL, ""):
                await self._prepare_volume(container, point, ROOT)

    async def prepare(self, container: Container) -> None:
        """Prepare a container that has not started yet. Raises InvalidArgument (unknown user), NoSpace and Unavailable."""
        volumes = [point for point in container.record.mounts if PATH_KIND_LABEL in point.labels]
        image_roots = [root for root, point in container.record.image_mounts.items() if is_files_image(point.name)]
        if container.state.status != "created" or not (volumes or image_roots):
            return

        user, accounts = await self._find_users(container)
        volumes.sort(key=lambda point: is_root_volume(point.name))  # its delivery changes the source of a split
        for point in volumes:
            root_accounts = _accounts_at(point, accounts) if user.uid == ROOT.uid else None
            await self._prepare_volume(container, point, user if point.rw else ROOT, root_accounts)
        await self._splitter.create_mount_points(container)
        for root in image_roots:
            point = container.record.image_mounts[root]
            async with self._mounted(root) as directory:
                await asyncio.to_thread(_prepare_image_mount, directory, user, _accounts_at(point, accounts))

    async def finish(self, stopped: Container) -> None:
        await self._splitter.copy_last_writes(stopped)

    async def _find_users(self, container: Container) -> tuple[Owner, list[Owner]]:
        """Return the container's user and, if that is root, the accounts that can be given its files."""
        async with self._mounted(container.id) as rootfs:
            user = resolve_user(rootfs, container.config.user)
            is_full_root = user.uid == ROOT.uid and _can_root_use_any_file(container)
            accounts = find_application_accounts(rootfs) if is_full_root else []
        return Owner(user.uid, user.gid), accounts

    async def _prepare_volume(
        self, container: Container, point: MountPoint, writer: Owner, root_accounts: Sequence[Owner] | None = None
    ) -> None:
        image = point.labels.get(FILES_IMAGE_LABEL, "")
        try:
            async with self._volumes.lock_volume(point.name):
                volume = Path(self._volumes.get(point.name).mountpoint)
                with translate_disk_full("the project's files"):
                    await self._splitter.begin(point, container)
                    generation = self._generations.get(point.name)
                    if await asyncio.to_thread(_needs_delivery, volume, point, generation):
                        await self._synced_mounts.restore(point)
                        await self._deliver(container, point, volume, image, writer)
                    elif generation and not generation.image:
                        await asyncio.to_thread(deliver_no_files, volume, is_rollback=generation.is_rollback)
                    await self._splitter.copy_files(point.name)
                    await asyncio.to_thread(prepare_mount_source, volume, point.subpath, writer)
                    if root_accounts is not None:
                        await asyncio.to_thread(grant_volume_access, volume, root_accounts, is_writer=point.rw)
        except OSError as error:
            raise Unavailable(f"failed to copy the project's files to volume {point.name}: {error}") from None

    async def _deliver(self, container: Container, point: MountPoint, volume: Path, image: str, writer: Owner) -> None:
        root = container.record.delivery_root
        policy = point.labels.get(CONTENT_POLICY_LABEL, "")
        subpath = point.labels.get(FILES_SUBPATH_LABEL, "")
        await self._images.remove_writable_layer(root)  # left by a crash
        await self._images.create_writable_layer(root, self._images.resolve(image), bare=True)
        try:
            image_root = await self._images.mount_rootfs(root)
            plan = await asyncio.to_thread(deliver_files, volume, image, image_root, policy, writer, subpath)
        finally:
            await asyncio.shield(self._images.remove_writable_layer(root))
        if plan.conflicts:
            log.warning("kept application data in place of project files", volume=point.name, files=len(plan.conflicts))

    @asynccontextmanager
    async def _mounted(self, root: str) -> AsyncIterator[Path]:
        directory = await self._images.mount_rootfs(root)
        try:
            yield directory
        finally:
            await asyncio.shield(self._images.unmount_rootfs(root))


def _needs_delivery(volume: Path, point: MountPoint, generation: FilesGeneration | None) -> bool:
    image = point.labels.get(FILES_IMAGE_LABEL, "")
    if not image or is_delivered(volume, image):
        return False
    if generation is None or generation.image == image:
        return True
    # The task has other files than the stack. They only fill a new volume, or a node's outdated copy of a config file.
    if point.labels[PATH_KIND_LABEL] == CONFIG_FILE:
        return not is_delivered(volume, generation.image)
    return not os.path.lexists(volume / CONTENT_NAME)


def _can_root_use_any_file(container: Container) -> bool:
    host = container.host_config
    return "CAP_DAC_OVERRIDE" in resolve_capabilities(host.cap_add, host.cap_drop, host.privileged)


def _accounts_at(point: MountPoint, accounts: list[Owner]) -> list[Owner]:
    return [] if is_root_only_target(point.destination) else accounts


def _prepare_image_mount(image_root: Path, user: Owner, accounts: Sequence[Owner]) -> None:
    if user.uid != ROOT.uid:
        grant_image_access(image_root, [user])
    elif accounts and not read_manifest(image_root).has_owners:
        grant_image_access(image_root, accounts)
