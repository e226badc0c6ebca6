"""Provides an image store in a temporary directory, for tests that need no daemon."""

import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from common.settings import DaemonSettings
from tests.harness import warm
from worker.host.events import EventBus
from worker.images.base import Image
from worker.images.load_archive import LoadedImage
from worker.images.overlay import mounts_below
from worker.images.store import LocalImageStore
from worker.runtime.syscalls import MNT_DETACH, unmount

_KERNEL = tuple(int(number) for number in os.uname().release.split(".")[:2])
requires_erofs = pytest.mark.skipif(_KERNEL < (6, 12), reason="file-backed EROFS mounts require Linux 6.12")
_PARENT_DIRS = {"files": "/dev/shm", "erofs": "/var/tmp"}  # tmpfs is faster but cannot back EROFS mounts


@asynccontextmanager
async def image_store(root: Path | None = None, form: str = "files") -> AsyncIterator[LocalImageStore]:
    """Yield a started store with the layer format `form`. Unless `root` is given, its directory and mounts are removed on exit."""
    directory = root or Path(tempfile.mkdtemp(prefix="shoal-store-", dir=_PARENT_DIRS[form]))
    store = LocalImageStore(DaemonSettings(root=directory, layer_format=form), EventBus())
    with warm.use_fork_server():
        try:
            await store.load_and_recover()
            yield store
        finally:
            await store.close()
            if root is None:
                unmount_and_remove(directory)


def unmount_and_remove(directory: Path) -> None:
    for mount_point in mounts_below(directory):
        unmount(str(mount_point), MNT_DETACH)
    shutil.rmtree(directory)


async def stream_chunks(data: bytes, chunk: int = 1 << 18) -> AsyncIterator[bytes]:
    """Yield `data` in chunks, like an upload."""
    for start in range(0, len(data), chunk):
        yield data[start : start + chunk]


async def load(store: LocalImageStore, data: bytes) -> list[Image]:
    """Load an archive and return its images."""
    return [
        store.resolve(step.id)
        async for step in store.load_archive(stream_chunks(data))
        if isinstance(step, LoadedImage)
    ]


async def join_chunks(chunks: AsyncIterator[bytes]) -> bytes:
    return b"".join([chunk async for chunk in chunks])


def list_tree(directory: Path) -> set[str]:
    """Return the relative paths of everything below `directory`."""
    return {str(path.relative_to(directory)) for path in directory.rglob("*")}


def leftover_temp_files(store: LocalImageStore) -> Iterable[Path]:
    """Return the temporary files that no finished or failed operation may leave behind."""
    layout = store.components.layout
    return [*layout.layers.glob("tmp-*"), *layout.uploads.iterdir(), *layout.rootfs.glob("tmp-*")]
