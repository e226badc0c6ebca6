"""Manages container root file systems: a writable layer over the image's layers, mounted while in use.

All state is in the container's directory and the kernel's mount table, so a restarted daemon can recover it.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import stat
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from common.errors import NotFound
from common.fs.durable import fsync_directory, write_file_atomically, write_in_place
from worker.host.locks import KeyedLocks
from worker.host.userns import UserNamespace
from worker.images.catalog import StoredImage
from worker.images.erofs_mounts import ErofsMounts
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout, remove_tree, remove_tree_for_reuse, translate_disk_full
from worker.images.overlay import LayerMounter, mounts_below

INIT_LINK = "init"
_RECORD_FILE = "rootfs.json"
_MOUNT_ID_FILE = "mount-id"  # cAdvisor needs this file to name containers
_MAX_PATHS_PER_REMOVAL = 1000  # they must fit on a command line


class RootfsRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Records what a writable layer is based on.

    `chains` are chain ids, lowest first, and `image` is an id or empty. `bare` omits the init layer. `label` is the SELinux label
    for all files.
    """

    container: str
    image: str = ""
    chains: list[str] = []
    bare: bool = False
    label: str = ""


class RootfsManager:
    """Creates, mounts and removes root file systems. `get_userns` returns None for a container in the host's user namespace."""

    def __init__(
        self, layout: ImageStorageLayout, layers: LayerStore, get_userns: Callable[[str], UserNamespace | None]
    ) -> None:
        self._layout = layout
        self._layers = layers
        self._mounter = LayerMounter(layout.links)
        self.erofs_mounts = ErofsMounts(layout, layers, self._mounter)
        self._records: dict[str, RootfsRecord] = {}
        self._mounted: set[str] = set()  # mounted by mount(), possibly in a previous daemon
        self._temp_mount_counts: Counter[str] = Counter()
        self._pending_removal: dict[str, RootfsRecord] = {}  # removed, but still has temporary mounts
        self._locks = KeyedLocks()
        self._get_userns = get_userns

    async def recover_mounts(self) -> None:
        """Recover writable layers and mounts, and clean up incomplete ones left by a crash."""
        for directory in self._layout.rootfs.iterdir():
            record = directory / _RECORD_FILE
            if record.exists() and not directory.name.startswith("tmp-"):
                self._records[directory.name] = msgspec.json.decode(record.read_bytes(), type=RootfsRecord)
        for point in mounts_below(self._layout.rootfs):
            if point.parent.name in self._records:
                self._mounted.add(point.parent.name)
            else:
                await self._mounter.unmount(point.parent)
        await self.erofs_mounts.recover_mounts(self._records[container].chains for container in self._mounted)
        for directory in self._layout.rootfs.iterdir():
            if directory.name not in self._records:
                await remove_tree(directory)

    def close(self) -> None:
        self._mounter.close()

    def records(self) -> Iterator[RootfsRecord]:
        return iter((*self._records.values(), *self._pending_removal.values()))

    def is_running(self, container: str) -> bool:
        return container in self._mounted

    def get_record(self, container: str) -> RootfsRecord:
        try:
            return self._records[container]
        except KeyError:
            raise NotFound(f"root file system of container {container} not found", ("container", container)) from None

    def upper_dir(self, container: str) -> Path:
        return self.upper_link(container).resolve()

    def upper_link(self, container: str) -> Path:
        """Return the symlink to `upper_dir`, without accessing the disk."""
        return self._container_dir(container) / "upper"

    def diff_dir(self, container: str) -> Path:
        """Return the directory of the container's own files, without accessing the disk."""
        return self._container_dir(container) / "diff"

    def overlay_dirs(self, container: str) -> dict[str, str]:
        """Return the overlay's directories. MergedDir has content only while mounted."""
        directory, chains = self._container_dir(container), reversed(self.get_record(container).chains)
        upper = "diff" if os.path.islink(f"{directory}/upper") else "upper"  # a directory in old containers
        return {
            "LowerDir": ":".join(str(self._layers.diff_dir(chain)) for chain in chains),
            "MergedDir": str(directory / "merged"),
            "UpperDir": f"{directory}/{upper}",
            "WorkDir": str(directory / "work"),
        }

    async def create_writable_layer(
        self, container: str, stored: StoredImage | None, *, bare: bool = False, label: str = ""
    ) -> Path:
        """Create the writable layer and return its future mount point. Idempotent."""
        if container not in self._records:
            record = RootfsRecord(
                container=container,
                image=stored.id if stored else "",
                chains=stored.chains if stored else [],
                bare=bare,
                label=label,
            )
            self._records[container] = record  # register first to protect its layers from GC
            try:
                with translate_disk_full("the container's files"):
                    await asyncio.to_thread(self._create_directories, record)
            except BaseException:
                del self._records[container]
                raise
        return self._container_dir(container) / "merged"

    def _create_directories(self, record: RootfsRecord) -> None:
        directory = self._container_dir(record.container)
        staging = directory.with_name(f"tmp-{record.container}")
        shutil.rmtree(staging, ignore_errors=True)
        staging.mkdir(mode=0o711)
        for name in ("diff", "work", "merged"):
            (staging / name).mkdir(mode=0o755)
        (staging / "upper").symlink_to("diff")
        write_in_place(staging / _MOUNT_ID_FILE, record.container.encode(), 0o644)
        if record.chains:
            top = os.stat(self._layers.diff_dir(record.chains[-1]))
            os.chown(staging / "upper", top.st_uid, top.st_gid)
            os.chmod(staging / "upper", stat.S_IMODE(top.st_mode))
        write_file_atomically(staging / _RECORD_FILE, msgspec.json.encode(record))
        os.rename(staging, directory)
        fsync_directory(directory.parent)

    async def inherit_writable_layer(self, container: str, other: str) -> None:
        """Move the writable layer of the stopped container `other` to `container`, leaving `other` with an empty one."""
        async with self._locks[other]:
            old, new = self._records.get(other), self.get_record(container)
            if old and (old.chains, old.image) == (new.chains, new.image) and not self._is_mounted(other):
                with translate_disk_full("the container's files"):
                    await asyncio.to_thread(_move_upper_dir, self.upper_dir(other), self.upper_dir(container))

    async def clear_writable_layer(self, container: str) -> None:
        """Delete a stopped container's own files. This needs no free space."""
        async with self._locks[container]:
            if container in self._records and not self._is_mounted(container):
                entries = await asyncio.to_thread(lambda: [*self.upper_dir(container).iterdir()])
                for start in range(0, len(entries), _MAX_PATHS_PER_REMOVAL):
                    await remove_tree_for_reuse(*entries[start : start + _MAX_PATHS_PER_REMOVAL])

    async def mount(self, container: str) -> Path:
        record = self.get_record(container)
        async with self._locks[container]:
            users = self._get_userns(container)
            if container not in self._mounted:
                if self._temp_mount_counts[container] and users is not None:
                    await self._unmount(record)  # remount idmapped; open files stay valid and see on-disk ids
                if users is not None or not self._temp_mount_counts[container]:
                    await self._mount(record, users)
            self._mounted.add(container)
        return self._container_dir(container) / "merged"

    async def unmount(self, container: str) -> None:
        async with self._locks[container]:
            if container in self._mounted:
                if not self._temp_mount_counts[container]:
                    await self._unmount(self.get_record(container))
                self._mounted.discard(container)

    @asynccontextmanager
    async def temporary_mount(self, container: str) -> AsyncIterator[Path]:
        """Keep the root file system mounted during the block, whether or not the container is running."""
        record = self.get_record(container)
        async with self._locks[container]:
            if not self._is_mounted(container):
                await self._mount(record)
            self._temp_mount_counts[container] += 1
        try:
            yield self._container_dir(container) / "merged"
        finally:
            await asyncio.shield(self._release_temporary_mount(record))

    async def _release_temporary_mount(self, record: RootfsRecord) -> None:
        container = record.container
        async with self._locks[container]:
            self._temp_mount_counts[container] -= 1
            if not self._is_mounted(container):
                await self._unmount(record)
            if not self._temp_mount_counts[container]:
                del self._temp_mount_counts[container]
                if self._pending_removal.pop(container, None):
                    await self._delete_directory(container)

    async def remove_writable_layer(self, container: str) -> None:
        """Unmount and remove the writable layer, after any temporary users finish. Idempotent."""
        await self.unmount(container)
        async with self._locks[container]:
            record = self._records.pop(container, None)
            if record is None:
                return
            # After a crash, the next start deletes any directory without a record.
            (self._container_dir(container) / _RECORD_FILE).unlink(missing_ok=True)
            if self._temp_mount_counts[container]:
                self._pending_removal[container] = record
            else:
                await self._delete_directory(container)

    async def _delete_directory(self, container: str) -> None:
        directory = self._container_dir(container)
        trash = directory.with_name(f"tmp-{container}-gone")
        os.rename(directory, trash)
        await remove_tree(trash)

    @asynccontextmanager
    async def lower_dirs(self, container: str) -> AsyncIterator[Sequence[Path]]:
        """Yield the lower directories, highest first, and keep them mounted during the block."""
        chains = self.get_record(container).chains
        async with self.erofs_mounts.keep_mounted(chains):
            yield [*map(self._layers.diff_dir, reversed(chains)), self._layout.links / INIT_LINK]

    def mounted_user_namespace(self, container: str) -> UserNamespace | None:
        """Return the user namespace of the mounted root, or None if the mount shows on-disk ids."""
        directory = self._container_dir(container)
        unmapped = os.stat(directory / "merged").st_uid == os.stat(directory / "upper").st_uid
        return None if unmapped else self._get_userns(container)

    async def _mount(self, record: RootfsRecord, users: UserNamespace | None = None) -> None:
        links = [self._layers.get(chain).link for chain in reversed(record.chains)]
        await self.erofs_mounts.acquire(record.chains)
        try:
            lowest = [] if record.bare and links else [INIT_LINK]
            directory = self._container_dir(record.container)
            if users is None:
                await self._mounter.mount(directory, [*links, *lowest], record.label)
            else:
                await self._mounter.mount_idmapped(directory, [*links, *lowest], users, record.label)
        except BaseException:
            await self.erofs_mounts.release(record.chains)
            raise

    async def _unmount(self, record: RootfsRecord) -> None:
        await self._mounter.unmount(self._container_dir(record.container))
        await self.erofs_mounts.release(record.chains)

    def _is_mounted(self, container: str) -> bool:
        return container in self._mounted or self._temp_mount_counts[container] > 0

    def _container_dir(self, container: str) -> Path:
        return self._layout.rootfs / container


def _move_upper_dir(source: Path, target: Path) -> None:
    status = os.stat(source)
    shutil.rmtree(target)
    os.rename(source, target)
    source.mkdir()
    os.chown(source, status.st_uid, status.st_gid)
    os.chmod(source, stat.S_IMODE(status.st_mode))
