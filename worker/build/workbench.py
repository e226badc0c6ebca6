"""Where steps work: a new folder over a stack of layers and snapshots, mounted while a step needs it, gone after it.

What a crash leaves is unmounted and removed by the next start.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from pathlib import Path

from worker.build.layout import Layout
from worker.build.snapshot import Stack, like
from worker.build.snapshots import Snapshots
from worker.images.layout import disk_errors, remove_tree
from worker.images.mounted import MountedLayers
from worker.images.overlay import Mounter, mounts_below, take_off
from worker.images.rootfs import INIT_LINK
from worker.node.users import Users

_FEW, _LITTLE = 40, 1 << 20  # files, and their bytes, that are removed in about a millisecond
Layers = AbstractAsyncContextManager[list[str]]  # short names, highest first, which hold as long as the block lasts


class Bench:
    """`root` is the whole root file system, `upper` what was changed in it, `folder` holds both and more of the step's."""

    def __init__(self, mounter: Mounter, folder: Path, layers: Callable[[], Layers]) -> None:
        """`layers`: what it stands on, which may be called otherwise each time."""
        self._mounter = mounter
        self._mounted = False
        self._layers = layers
        self.folder = folder
        self.upper = self.root = folder / "upper"

    async def mount(self) -> None:
        """With nothing to stand on the changes are all there is."""
        async with self._layers() as names:
            if names:
                await self._mounter.mount(self.folder, names)
                self._mounted, self.root = True, self.folder / "merged"

    @asynccontextmanager
    async def translated(self, users: Users) -> AsyncIterator[None]:
        """For a command whose users are others than the machine's, as long as the block lasts."""
        if users.ids is None:
            yield
            return
        await self.unmount()
        async with self._layers() as names:
            await self._mounter.mount_translated(self.folder, names, users)
        self._mounted = True
        yield
        await self.unmount()
        await self.mount()

    async def unmount(self) -> None:
        """Idempotent. From here on `upper` may be moved away."""
        if self._mounted:
            self._mounted = False
            await asyncio.shield(self._mounter.unmount(self.folder))


class Workbench:
    def __init__(self, layout: Layout, snapshots: Snapshots, mounted: MountedLayers) -> None:
        self._layout = layout
        self._mounted = mounted
        self._snapshots = snapshots
        self._mounter = Mounter(layout.links)

    async def start_up(self) -> None:
        for point in mounts_below(self._layout.work):
            await take_off(point)
        if left := list(self._layout.work.iterdir()):
            await remove_tree(*left)

    def close(self) -> None:
        self._mounter.close()

    @asynccontextmanager
    async def folder(self) -> AsyncIterator[Path]:
        """An empty folder for as long as the block lasts."""
        with disk_errors("the build"):
            folder = self._layout.new_work()
        try:
            yield folder
        finally:
            await asyncio.shield(_clear(folder))

    @asynccontextmanager
    async def open(self, stack: Stack, *, runs: bool = False) -> AsyncIterator[Bench]:
        """A bench on `stack`. `runs`: with the mount points that a container needs, which never show in `upper`."""
        async with self._mounted.held(self._snapshots.chains_of(stack)), self.folder() as folder:
            with disk_errors("the build"):
                for name in ("upper", "work", "merged"):
                    (folder / name).mkdir(mode=0o755)
                async with self._snapshots.still(stack.snapshots):
                    like(folder / "upper", self._snapshots.top_folder(stack))
            bench = Bench(self._mounter, folder, lambda: self._layers(stack, runs=runs))
            try:
                await bench.mount()
                yield bench
            finally:
                await bench.unmount()

    @asynccontextmanager
    async def _layers(self, stack: Stack, *, runs: bool) -> AsyncIterator[list[str]]:
        async with self._snapshots.still(stack.snapshots):
            yield self._snapshots.short_names(stack) + [INIT_LINK] * runs

    @asynccontextmanager
    async def over(self, below: Path) -> AsyncIterator[Path]:
        """A folder that shows another one and can be written, with no effect on that."""
        async with self.folder() as folder:
            for name in ("upper", "work", "merged"):
                (folder / name).mkdir(mode=0o755)
            like(folder / "upper", below)
            bench = Bench(self._mounter, folder, lambda: nullcontext([os.path.relpath(below, self._layout.links)]))
            await bench.mount()
            try:
                yield bench.root
            finally:
                await bench.unmount()


async def _clear(folder: Path) -> None:
    """Most hold a few files at their end. Starting a process for them would take as long as the rest of a build from the cache."""
    if not _remove_few(folder):
        await remove_tree(folder)


def _remove_few(top: Path) -> bool:
    """False where there is more than the event loop has time for, or something is mounted in it."""
    folders, files, size = [str(top)], list[str](), 0
    try:
        device = top.lstat().st_dev
        for folder in folders:
            with os.scandir(folder) as entries:
                for entry in entries:
                    status = entry.stat(follow_symlinks=False)
                    size += status.st_size
                    (folders if stat.S_ISDIR(status.st_mode) else files).append(entry.path)
                    if status.st_dev != device or len(folders) + len(files) > _FEW or size > _LITTLE:
                        return False
        for file in files:
            os.unlink(file)
        for folder in reversed(folders):
            os.rmdir(folder)
    except OSError:
        return False
    return True
