"""The containers' root file systems: a writable layer over an image's, mounted while somebody needs it.

All state lies in the container's folder and in the kernel's mount table, so a new daemon finds both.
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

from common.durable import sync_folder, write_file, write_in_place
from common.errors import NotFound
from worker.images.catalog import Stored
from worker.images.layers import Layers
from worker.images.layout import Layout, disk_errors, remove_tree
from worker.images.mounted import MountedLayers
from worker.images.overlay import Mounter, mounts_below
from worker.node.locks import Locks
from worker.node.users import Users

INIT_LINK = "init"
_RECORD = "rootfs.json"
_MOUNT_ID = "mount-id"  # without it cAdvisor has no names for containers


class RootRecord(msgspec.Struct, frozen=True, kw_only=True):
    """What a writable layer stands on: `chains` lowest first, `image` an id or empty. `bare`: without the files that containers need.
    `label`: SELinux's, of all files."""

    container: str
    image: str = ""
    chains: list[str] = []
    bare: bool = False
    label: str = ""


class Roots:
    """`users_of`: a container's users, where they are others than the machine's."""

    def __init__(self, layout: Layout, layers: Layers, users_of: Callable[[str], Users | None]) -> None:
        self._layout = layout
        self._layers = layers
        self._mounter = Mounter(layout.links)
        self.mounted_layers = MountedLayers(layout, layers, self._mounter)
        self._records: dict[str, RootRecord] = {}
        self._mounted: set[str] = set()  # by mount(): a container that runs, or a daemon before us
        self._visitors: Counter[str] = Counter()
        self._leaving: dict[str, RootRecord] = {}  # released while there are visitors: the last one takes it away
        self._locks = Locks()
        self._users_of = users_of

    async def start_up(self) -> None:
        """Find writable layers and mounts; undo what a crash left half done."""
        for folder in self._layout.rootfs.iterdir():
            record = folder / _RECORD
            if record.exists() and not folder.name.startswith("tmp-"):
                self._records[folder.name] = msgspec.json.decode(record.read_bytes(), type=RootRecord)
        for point in mounts_below(self._layout.rootfs):
            if point.parent.name in self._records:
                self._mounted.add(point.parent.name)
            else:
                await self._mounter.unmount(point.parent)
        await self.mounted_layers.start_up(self._records[container].chains for container in self._mounted)
        for folder in self._layout.rootfs.iterdir():
            if folder.name not in self._records:
                await remove_tree(folder)

    def close(self) -> None:
        self._mounter.close()

    def records(self) -> Iterator[RootRecord]:
        return iter((*self._records.values(), *self._leaving.values()))

    def running(self, container: str) -> bool:
        return container in self._mounted

    def record(self, container: str) -> RootRecord:
        try:
            return self._records[container]
        except KeyError:
            raise NotFound(f"No root file system of container {container}", ("container", container)) from None

    def upper(self, container: str) -> Path:
        return (self._folder(container) / "upper").resolve()

    def folders(self, container: str) -> dict[str, str]:
        """The parts of its overlay; "merged" shows its files while it is mounted."""
        folder, chains = self._folder(container), reversed(self.record(container).chains)
        return {
            "LowerDir": ":".join(str(self._layers.folder(chain)) for chain in chains),
            "MergedDir": str(folder / "merged"),
            "UpperDir": str(self.upper(container)),
            "WorkDir": str(folder / "work"),
        }

    async def prepare(self, container: str, stored: Stored | None, *, bare: bool = False, label: str = "") -> Path:
        """Make the writable layer; idempotent. The returned folder is where mount() will show the root."""
        if container not in self._records:
            record = RootRecord(
                container=container,
                image=stored.id if stored else "",
                chains=stored.chains if stored else [],
                bare=bare,
                label=label,
            )
            self._records[container] = record  # before the folder: from here on its layers are in use
            try:
                with disk_errors("the container's files"):
                    await asyncio.to_thread(self._make, record)
            except BaseException:
                del self._records[container]
                raise
        return self._folder(container) / "merged"

    def _make(self, record: RootRecord) -> None:
        folder = self._folder(record.container)
        aside = folder.with_name(f"tmp-{record.container}")
        shutil.rmtree(aside, ignore_errors=True)
        aside.mkdir(mode=0o711)
        for name in ("diff", "work", "merged"):
            (aside / name).mkdir(mode=0o755)
        (aside / "upper").symlink_to("diff")
        write_in_place(aside / _MOUNT_ID, record.container.encode(), 0o644)
        if record.chains:
            top = os.stat(self._layers.folder(record.chains[-1]))
            os.chown(aside / "upper", top.st_uid, top.st_gid)
            os.chmod(aside / "upper", stat.S_IMODE(top.st_mode))
        write_file(aside / _RECORD, msgspec.json.encode(record))
        os.rename(aside, folder)
        sync_folder(folder.parent)

    async def inherit(self, container: str, other: str) -> None:
        """Go on with the files of another container, which does not run any more and has its image's alone from then on."""
        async with self._locks[other]:
            before, now = self._records.get(other), self.record(container)
            if before and (before.chains, before.image) == (now.chains, now.image) and not self._is_mounted(other):
                with disk_errors("the container's files"):
                    await asyncio.to_thread(_hand_over, self.upper(other), self.upper(container))

    async def mount(self, container: str) -> Path:
        record = self.record(container)
        async with self._locks[container]:
            users = self._users_of(container)
            if container not in self._mounted:
                if self._visitors[container] and users is not None:
                    await self._unmount(record)  # what a visitor has open stays: it sees the ids of the disk
                if users is not None or not self._visitors[container]:
                    await self._mount(record, users)
            self._mounted.add(container)
        return self._folder(container) / "merged"

    async def unmount(self, container: str) -> None:
        async with self._locks[container]:
            if container in self._mounted:
                if not self._visitors[container]:
                    await self._unmount(self.record(container))
                self._mounted.discard(container)

    @asynccontextmanager
    async def visit(self, container: str) -> AsyncIterator[Path]:
        """The mounted root for as long as the block lasts, whether the container runs or not."""
        record = self.record(container)
        async with self._locks[container]:
            if not self._is_mounted(container):
                await self._mount(record)
            self._visitors[container] += 1
        try:
            yield self._folder(container) / "merged"
        finally:
            await asyncio.shield(self._leave(record))

    async def _leave(self, record: RootRecord) -> None:
        container = record.container
        async with self._locks[container]:
            self._visitors[container] -= 1
            if not self._is_mounted(container):
                await self._unmount(record)
            if not self._visitors[container]:
                del self._visitors[container]
                if self._leaving.pop(container, None):
                    await self._bury(container)

    async def release(self, container: str) -> None:
        """Remove the writable layer with its mount; those who read it may finish. Idempotent."""
        await self.unmount(container)
        async with self._locks[container]:
            record = self._records.pop(container, None)
            if record is None:
                return
            (self._folder(container) / _RECORD).unlink(missing_ok=True)  # the next daemon takes away what has none
            if self._visitors[container]:
                self._leaving[container] = record
            else:
                await self._bury(container)

    async def _bury(self, container: str) -> None:
        folder = self._folder(container)
        grave = folder.with_name(f"tmp-{container}-gone")
        os.rename(folder, grave)
        await remove_tree(grave)

    @asynccontextmanager
    async def lower_folders(self, container: str) -> AsyncIterator[Sequence[Path]]:
        """The folders below the writable one, highest first, for as long as the block lasts."""
        chains = self.record(container).chains
        async with self.mounted_layers.held(chains):
            yield [*map(self._layers.folder, reversed(chains)), self._layout.links / INIT_LINK]

    def users_in(self, container: str) -> Users | None:
        """Whose ids the mounted root shows, where they are others than those of the disk."""
        folder = self._folder(container)
        same = os.stat(folder / "merged").st_uid == os.stat(folder / "upper").st_uid
        return None if same else self._users_of(container)

    async def _mount(self, record: RootRecord, users: Users | None = None) -> None:
        links = [self._layers.get(chain).link for chain in reversed(record.chains)]
        await self.mounted_layers.hold(record.chains)
        try:
            lowest = [] if record.bare and links else [INIT_LINK]
            folder = self._folder(record.container)
            if users is None:
                await self._mounter.mount(folder, [*links, *lowest], record.label)
            else:
                await self._mounter.mount_translated(folder, [*links, *lowest], users, record.label)
        except BaseException:
            await self.mounted_layers.drop(record.chains)
            raise

    async def _unmount(self, record: RootRecord) -> None:
        await self._mounter.unmount(self._folder(record.container))
        await self.mounted_layers.drop(record.chains)

    def _is_mounted(self, container: str) -> bool:
        return container in self._mounted or self._visitors[container] > 0

    def _folder(self, container: str) -> Path:
        return self._layout.rootfs / container


def _hand_over(folder: Path, unused: Path) -> None:
    found = os.stat(folder)
    shutil.rmtree(unused)
    os.rename(folder, unused)
    folder.mkdir()
    os.chown(folder, found.st_uid, found.st_gid)
    os.chmod(folder, stat.S_IMODE(found.st_mode))
