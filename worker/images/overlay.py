"""Mounts EROFS images and overlayfs layer stacks, and lists existing mounts.

mount(2) accepts one page of options. To fit 500 layers, the mounting thread changes its private working directory to the directory of
short links and uses relative paths. This works on Linux 4.19 and avoids escaping any path characters.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from common.errors import InvalidArgument
from worker.host.userns import UserNamespace
from worker.images.overlay_format import OVERLAY_OPTIONS
from worker.runtime.selinux import selinux_mount_option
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

MAX_LAYERS = 500  # overlayfs's limit, including the init layer


class LayerMounter:
    """Performs mounts on a dedicated thread. `links` is the directory of short layer links."""

    def __init__(self, links: Path) -> None:
        self._links = links
        self._thread = ThreadPoolExecutor(1, "overlay-mounts", initializer=self._init_thread)

    def _init_thread(self) -> None:
        unshare(CLONE_FS)
        os.chdir(self._links)

    async def mount(self, directory: Path, layers: Sequence[str], label: str = "") -> None:
        """Mount `directory`/upper over `layers` (short names, highest first) at `directory`/merged, with the SELinux `label`."""
        if len(layers) > MAX_LAYERS:
            raise InvalidArgument(
                f"the image has {len(layers) - 1} layers, which exceeds the maximum of {MAX_LAYERS - 1}"
            )
        rel = os.path.relpath(directory, self._links)
        options = f"lowerdir={':'.join(layers)},upperdir={rel}/upper,workdir={rel}/work,{OVERLAY_OPTIONS}{selinux_mount_option(label)}"
        await self._mount("overlay", directory / "merged", f"{rel}/merged", "overlay", 0, options)

    async def mount_idmapped(
        self, directory: Path, layers: Sequence[str], userns: UserNamespace, label: str = ""
    ) -> None:
        """Mount an overlay for a container that has its own user namespace."""
        await self._run_on_thread(directory / "merged", self._mount_idmapped, directory, layers, userns, label)

    def _mount_idmapped(self, directory: Path, layers: Sequence[str], userns: UserNamespace, label: str) -> None:
        """Stack the overlay on temporary idmapped mounts, since overlayfs cannot map ids. It keeps working after they detach."""
        assert userns.ids is not None
        with TemporaryDirectory(dir=userns.namespace_path.parent, prefix="layers-") as stage:
            points = [str(number) for number in range(len(layers))]
            try:
                for point, source in zip([*points, "own"], [*layers, str(directory)], strict=True):
                    os.mkdir(f"{stage}/{point}")
                    move_mount(userns.open_idmapped_mount(source), f"{stage}/{point}")
                os.chdir(stage)
                options = f"lowerdir={':'.join(points)},upperdir=own/upper,workdir=own/work,{OVERLAY_OPTIONS}{selinux_mount_option(label)}"
                with as_fs_user(*userns.ids):
                    mount("overlay", str(directory / "merged"), "overlay", 0, options)
            finally:
                os.chdir(self._links)
                for name in os.listdir(stage):
                    with suppress(OSError):
                        unmount(f"{stage}/{name}", MNT_DETACH | UMOUNT_NOFOLLOW)

    async def mount_erofs(self, image: Path, point: Path) -> None:
        """Mount a layer's EROFS image read-only."""
        await self._mount(str(image), point, str(point), "erofs", MS_RDONLY, "")

    async def _mount(self, source: str, point: Path, *arguments: Any) -> None:
        await self._run_on_thread(point, mount, source, *arguments)

    async def _run_on_thread(self, point: Path, function: Callable[..., None], *arguments: Any) -> None:
        future = asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)
        try:
            await asyncio.shield(future)
        except asyncio.CancelledError:
            # The thread cannot be canceled, so wait for it and undo the mount to avoid leaking it.
            await asyncio.wait([future])
            if not future.exception():
                await lazy_unmount(point)
            raise

    async def unmount(self, directory: Path) -> None:
        await lazy_unmount(directory / "merged")

    def close(self) -> None:
        self._thread.shutdown()


async def lazy_unmount(point: Path) -> None:
    """Unmount lazily, so that current users of the mount are unaffected."""
    await asyncio.to_thread(unmount, str(point), MNT_DETACH | UMOUNT_NOFOLLOW)


class MountTableEntry(NamedTuple):
    """States that the directory `root` of the file system on `device` is mounted at `point`."""

    device: str
    root: str
    point: str


def read_mount_table(pid: str = "self") -> Iterator[MountTableEntry]:
    """Yield the mounts that a process sees, oldest first."""
    with open(f"/proc/{pid}/mountinfo", encoding="utf-8", errors="surrogateescape") as table:
        for line in table:
            _, _, device, root, point, _ = line.split(" ", 5)
            yield MountTableEntry(device, _unescape_path(root), _unescape_path(point))


def _unescape_path(path: str) -> str:
    if "\\" not in path:
        return path
    return re.sub(r"\\(\d{3})", lambda code: chr(int(code[1], 8)), path)


def mounts_below(directory: Path) -> list[Path]:
    """Return the mount points under `directory` from the kernel's mount table, most recent first."""
    prefix = f"{directory.resolve()}/"
    points = [Path(entry.point) for entry in read_mount_table() if entry.point.startswith(prefix)]
    return points[::-1]
