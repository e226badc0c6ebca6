"""Mounting layers' images and stacks of layers with overlayfs, and finding out what is mounted.

mount(2) takes one page of options. 500 layers fit because the mounting thread has a working directory of its own, the
folder of short links, and names everything relative to it: no kernel newer than 4.19 is needed, and no character of a
path needs escaping.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from common.errors import InvalidArgument
from worker.node.users import UserNamespace
from worker.runtime.selinux import context_mount_option
from worker.runtime.syscalls import (
    CLONE_FS,
    MNT_DETACH,
    MS_RDONLY,
    UMOUNT_NOFOLLOW,
    as_fs_user,
    mount,
    move_mount,
    unmount,
    unshare,
)

MAX_LAYERS = 500  # overlayfs's own limit, which the init layer counts to
_OVERLAY_OPTIONS = (
    "index=off,metacopy=off,redirect_dir=off"  # an upper folder means the same to every other reader of it
)


class LayerMounter:
    """`links`: the folder of short links, named by what `mount` gets as layers."""

    def __init__(self, links: Path) -> None:
        self._links = links
        self._thread = ThreadPoolExecutor(1, "overlay-mounts", initializer=self._init_thread)

    def _init_thread(self) -> None:
        unshare(CLONE_FS)
        os.chdir(self._links)

    async def mount(self, folder: Path, layers: Sequence[str], label: str = "") -> None:
        """Mount upper/ over `layers` (short names, highest first) at merged/, all in `folder`. `label`: SELinux's, of all files."""
        if len(layers) > MAX_LAYERS:
            raise InvalidArgument(f"the image has {len(layers) - 1} layers; at most {MAX_LAYERS - 1} can be stacked")
        near = os.path.relpath(folder, self._links)
        options = f"lowerdir={':'.join(layers)},upperdir={near}/upper,workdir={near}/work,{_OVERLAY_OPTIONS}{context_mount_option(label)}"
        await self._mount("overlay", folder / "merged", f"{near}/merged", "overlay", 0, options)

    async def mount_idmapped(self, folder: Path, layers: Sequence[str], users: UserNamespace, label: str = "") -> None:
        """The same, for containers whose users are others than the machine's."""
        await self._run_on_thread(folder / "merged", self._mount_idmapped, folder, layers, users, label)

    def _mount_idmapped(self, folder: Path, layers: Sequence[str], users: UserNamespace, label: str) -> None:
        """overlayfs translates nothing itself, but takes layers from mounts that do, and keeps them when these are gone."""
        assert users.ids is not None
        with TemporaryDirectory(dir=users.namespace_path.parent, prefix="layers-") as stage:
            points = [str(number) for number in range(len(layers))]
            try:
                for point, source in zip([*points, "own"], [*layers, str(folder)], strict=True):
                    os.mkdir(f"{stage}/{point}")
                    move_mount(users.open_idmapped_mount(source), f"{stage}/{point}")
                os.chdir(stage)
                options = f"lowerdir={':'.join(points)},upperdir=own/upper,workdir=own/work,{_OVERLAY_OPTIONS}{context_mount_option(label)}"
                with as_fs_user(*users.ids):
                    mount("overlay", str(folder / "merged"), "overlay", 0, options)
            finally:
                os.chdir(self._links)
                for name in os.listdir(stage):
                    with suppress(OSError):
                        unmount(f"{stage}/{name}", MNT_DETACH | UMOUNT_NOFOLLOW)

    async def mount_erofs(self, image: Path, point: Path) -> None:
        """Mount a layer's image."""
        await self._mount(str(image), point, str(point), "erofs", MS_RDONLY, "")

    async def _mount(self, source: str, point: Path, *arguments: Any) -> None:
        await self._run_on_thread(point, mount, source, *arguments)

    async def _run_on_thread(self, point: Path, function: Callable[..., None], *arguments: Any) -> None:
        done = asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)
        try:
            await asyncio.shield(done)
        except asyncio.CancelledError:
            # The thread goes on: what it mounts would be nobody's.
            await asyncio.wait([done])
            if not done.exception():
                await lazy_unmount(point)
            raise

    async def unmount(self, folder: Path) -> None:
        await lazy_unmount(folder / "merged")

    def close(self) -> None:
        self._thread.shutdown()


async def lazy_unmount(point: Path) -> None:
    """Unmount; what still uses the mount goes on."""
    await asyncio.to_thread(unmount, str(point), MNT_DETACH | UMOUNT_NOFOLLOW)


def mounts_below(folder: Path) -> list[Path]:
    """Mount points below `folder`, the last mounted first, from the kernel's own table."""
    prefix = f"{folder.resolve()}/"
    points = []
    with open("/proc/self/mountinfo", encoding="utf-8", errors="surrogateescape") as table:
        for line in table:
            point = line.split(" ", 5)[4]
            if "\\" in point:
                point = re.sub(r"\\(\d{3})", lambda code: chr(int(code[1], 8)), point)
            if point.startswith(prefix):
                points.append(Path(point))
    return points[::-1]
