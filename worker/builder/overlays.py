"""Provides temporary overlay mounts for build steps, on top of a stack of layers and snapshots.

The next daemon start unmounts and removes whatever a crash left behind.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from pathlib import Path

from worker.builder.layout import BuildDirectoryLayout
from worker.builder.snapshot import LayerStack, copy_owner_and_mode
from worker.builder.snapshot_store import BuildSnapshotStore
from worker.host.userns import UserNamespace
from worker.images.erofs_mounts import ErofsMounts
from worker.images.layout import remove_tree, translate_disk_full
from worker.images.overlay import LayerMounter, lazy_unmount, mounts_below
from worker.images.rootfs import INIT_LINK

_MAX_INLINE_FILES, _MAX_INLINE_BYTES = 40, 1 << 20  # files and bytes that can be removed in about 1 ms
LowerDirs = AbstractAsyncContextManager[list[str]]  # short link names, topmost first, valid during the block


class BuildStepOverlay:
    """The overlay of one step. `root` is the merged view, `upper` holds the changes, and `directory` is the step's work directory."""

    def __init__(self, mounter: LayerMounter, directory: Path, layers: Callable[[], LowerDirs]) -> None:
        """`layers` provides the lower directories, whose names may differ between calls."""
        self._mounter = mounter
        self._mounted = False
        self._layers = layers
        self.directory = directory
        self.upper = self.root = directory / "upper"

    async def mount(self) -> None:
        """Mount the overlay. Without lower directories, `upper` itself serves as the root."""
        async with self._layers() as names:
            if names:
                await self._mounter.mount(self.directory, names)
                self._mounted, self.root = True, self.directory / "merged"

    @asynccontextmanager
    async def with_id_mapping(self, users: UserNamespace) -> AsyncIterator[None]:
        """Remount with id mapping during the block, if the command runs in a user namespace."""
        if users.ids is None:
            yield
            return
        await self.unmount()
        async with self._layers() as names:
            await self._mounter.mount_idmapped(self.directory, names, users)
        self._mounted = True
        yield
        await self.unmount()
        await self.mount()

    async def unmount(self) -> None:
        """Unmount, after which `upper` may be moved. Idempotent."""
        if self._mounted:
            self._mounted = False
            await asyncio.shield(self._mounter.unmount(self.directory))


class BuildStepOverlays:
    def __init__(self, layout: BuildDirectoryLayout, snapshots: BuildSnapshotStore, erofs_mounts: ErofsMounts) -> None:
        self._layout = layout
        self._mounted_layers = erofs_mounts
        self._snapshots = snapshots
        self._mounter = LayerMounter(layout.links)

    async def remove_leftovers(self) -> None:
        for point in mounts_below(self._layout.work_dir):
            await lazy_unmount(point)
        if leftovers := list(self._layout.work_dir.iterdir()):
            await remove_tree(*leftovers)

    def close(self) -> None:
        self._mounter.close()

    @asynccontextmanager
    async def temp_dir(self) -> AsyncIterator[Path]:
        with translate_disk_full("the build"):
            directory = self._layout.create_work_dir()
        try:
            yield directory
        finally:
            await _remove_work_dir(directory)

    @asynccontextmanager
    async def mount_overlay(self, stack: LayerStack, *, for_container: bool = False) -> AsyncIterator[BuildStepOverlay]:
        """Mount an overlay on `stack`. `for_container` adds a container's mount points, which never appear in `upper`."""
        async with (
            self._mounted_layers.keep_mounted(self._snapshots.chains_to_mount(stack)),
            self.temp_dir() as directory,
        ):
            with translate_disk_full("the build"):
                for name in ("upper", "work", "merged"):
                    (directory / name).mkdir(mode=0o755)
                async with self._snapshots.lock_against_layer_conversion(stack.snapshots):
                    copy_owner_and_mode(directory / "upper", self._snapshots.top_dir(stack))
            overlay = BuildStepOverlay(
                self._mounter, directory, lambda: self._lower_dirs(stack, for_container=for_container)
            )
            try:
                await overlay.mount()
                yield overlay
            finally:
                await overlay.unmount()

    @asynccontextmanager
    async def _lower_dirs(self, stack: LayerStack, *, for_container: bool) -> AsyncIterator[list[str]]:
        async with self._snapshots.lock_against_layer_conversion(stack.snapshots):
            yield self._snapshots.overlay_lower_links(stack) + [INIT_LINK] * for_container

    @asynccontextmanager
    async def writable_view(self, lower: Path) -> AsyncIterator[Path]:
        """Provide a writable view of `lower` whose changes are discarded."""
        async with self.temp_dir() as directory:
            for name in ("upper", "work", "merged"):
                (directory / name).mkdir(mode=0o755)
            copy_owner_and_mode(directory / "upper", lower)
            overlay = BuildStepOverlay(
                self._mounter, directory, lambda: nullcontext([os.path.relpath(lower, self._layout.links)])
            )
            await overlay.mount()
            try:
                yield overlay.root
            finally:
                await overlay.unmount()


async def _remove_work_dir(directory: Path) -> None:
    """Remove a directory. A small tree is removed inline: a child process would double the time of a fully cached build."""
    if not _try_remove_inline(directory):
        await remove_tree(directory)


def _try_remove_inline(top: Path) -> bool:
    """Remove a small tree. Return False if it is too large to remove on the event loop, or contains a mount."""
    dirs, files, size = [str(top)], list[str](), 0
    try:
        device = top.lstat().st_dev
        for directory in dirs:
            with os.scandir(directory) as entries:
                for entry in entries:
                    status = entry.stat(follow_symlinks=False)
                    size += status.st_size
                    (dirs if stat.S_ISDIR(status.st_mode) else files).append(entry.path)
                    if (
                        status.st_dev != device
                        or len(dirs) + len(files) > _MAX_INLINE_FILES
                        or size > _MAX_INLINE_BYTES
                    ):
                        return False
        for file in files:
            os.unlink(file)
        for directory in reversed(dirs):
            os.rmdir(directory)
    except OSError:
        return False
    return True
