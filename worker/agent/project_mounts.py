"""Prepares the mounts that stand in for a project's paths (common/projectfiles) before a task's container starts.

Files are delivered at the start, not when the container is created, because the task that it replaces is still running then.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import structlog

from common.errors import Unavailable
from common.project_paths import (
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    FILES_IMAGE_LABEL,
    PATH_KIND_LABEL,
    is_files_image,
)
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.images.layout import translate_disk_full
from worker.images.store import LocalImageStore
from worker.runtime.users import resolve_user
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_content import ROOT, Owner, deliver_files, is_delivered, prepare_mount_source

log = structlog.get_logger()


class ProjectMountPreparer:
    def __init__(self, images: LocalImageStore, volumes: LocalVolumeStore) -> None:
        self._images = images
        self._volumes = volumes

    async def prepare(self, container: Container) -> None:
        """Prepare a container that has not started yet. Raises InvalidArgument (unknown user), NoSpace and Unavailable."""
        volumes = [point for point in container.record.mounts if PATH_KIND_LABEL in point.labels]
        image_roots = [root for root, point in container.record.image_mounts.items() if is_files_image(point.name)]
        if container.state.status != "created" or not (volumes or image_roots):
            return

        user = await self._find_user(container)
        for point in volumes:
            await self._prepare_volume(container, point, user if point.rw else ROOT)
        for root in image_roots if user.uid != ROOT.uid else ():
            async with self._mounted(root) as directory:
                await asyncio.to_thread(_give_private_files, directory, user)

    async def _find_user(self, container: Container) -> Owner:
        async with self._mounted(container.id) as rootfs:
            user = resolve_user(rootfs, container.config.user)
        return Owner(user.uid, user.gid)

    async def _prepare_volume(self, container: Container, point: MountPoint, writer: Owner) -> None:
        image = point.labels.get(FILES_IMAGE_LABEL, "")
        try:
            async with self._volumes.lock_volume(point.name):
                volume = Path(self._volumes.get(point.name).mountpoint)
                with translate_disk_full("the project's files"):
                    if image and not await asyncio.to_thread(is_delivered, volume, image):
                        await self._deliver(container, point, volume, image, writer)
                    await asyncio.to_thread(prepare_mount_source, volume, point.subpath, writer)
        except OSError as error:
            raise Unavailable(f"failed to copy the project's files to volume {point.name}: {error}") from None

    async def _deliver(self, container: Container, point: MountPoint, volume: Path, image: str, writer: Owner) -> None:
        root = container.record.delivery_root
        policy = point.labels.get(CONTENT_POLICY_LABEL, "")
        await self._images.remove_writable_layer(root)  # left by a crash
        await self._images.create_writable_layer(root, self._images.resolve(image), bare=True)
        try:
            image_root = await self._images.mount_rootfs(root)
            plan = await asyncio.to_thread(deliver_files, volume, image, image_root, policy, writer)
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


def _give_private_files(image_root: Path, user: Owner) -> None:
    """Make the user the owner of the files that others cannot read, such as keys. This changes only the container's own layer."""
    paths = [image_root / CONTENT_NAME]
    while paths:
        path = paths.pop()
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode):
            paths += path.iterdir()
        owner_access = mode >> 6 & 0o5
        if owner_access & ~mode:
            os.chown(path, *user, follow_symlinks=False)
