"""Manages directories that persist across builds: RUN --mount=type=cache and mirrors of clients' files.

Access is shared, private or locked, as the Dockerfile specifies.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically
from worker.builder.layout import BuildDirectoryLayout
from worker.host.locks import KeyedLocks
from worker.images.layout import translate_disk_full

CACHE_MOUNT_KIND, LOCAL_SOURCE_KIND = "exec.cachemount", "source.local"  # BuildKit's record types
_RECORD_FILE = "cache.json"


class CacheMount(msgspec.Struct, frozen=True, kw_only=True):
    """The record of the cache directory `name`. `id` comes from the Dockerfile or the client, and `size` is in bytes."""

    name: str
    id: str
    created_at: datetime
    used_at: datetime
    uses: int = 1
    size: int = 0
    kind: str = CACHE_MOUNT_KIND


class BuildCacheMounts:
    def __init__(self, layout: BuildDirectoryLayout) -> None:
        self._layout = layout
        self._records: dict[str, CacheMount] = {}
        self._unmeasured: set[str] = set()
        self._refcounts: Counter[str] = Counter()
        self._locks = KeyedLocks()

    def load_records(self) -> None:
        """Load the records. They are never synced, so a directory with a missing or torn record is discarded."""
        for directory in self._layout.caches.iterdir():
            try:
                self._records[directory.name] = msgspec.json.decode(
                    (directory / _RECORD_FILE).read_bytes(), type=CacheMount
                )
            except (FileNotFoundError, msgspec.DecodeError):
                directory.rename(self._layout.trash_path())

    def __iter__(self) -> Iterator[CacheMount]:
        return iter(tuple(self._records.values()))

    def data_dir(self, name: str) -> Path:
        return self._layout.caches / name / "data"

    def is_in_use(self, name: str) -> bool:
        return self._refcounts[name] > 0

    def evict(self, name: str) -> Path:
        """Remove an unused cache and return its renamed directory, which the caller must delete."""
        trash = self._layout.trash_path()
        os.rename(self._layout.caches / name, trash)
        del self._records[name]
        self._unmeasured.discard(name)
        return trash

    def discard_unused(self, id: str, trash: Path) -> None:
        """Move the instances of a cache mount that no command is using into `trash`, which the caller must delete."""
        for record in self:
            if record.id == id and record.kind == CACHE_MOUNT_KIND and not self.is_in_use(record.name):
                self.evict(record.name).rename(trash / record.name)

    def caches_with_stale_size(self) -> list[CacheMount]:
        """Return the caches that were used since their size was last measured."""
        return [self._records[name] for name in self._unmeasured if name in self._records]

    async def record_size(self, name: str, measurement: Awaitable[int]) -> None:
        """Record the size in bytes that `measurement` returns. If the cache is released meanwhile, it stays unmeasured."""
        self._unmeasured.discard(name)
        try:
            size = await measurement
        except BaseException:
            self._unmeasured.add(name)
            raise
        if name in self._records and size != self._records[name].size:
            self._records[name] = msgspec.structs.replace(self._records[name], size=size)
            with suppress(OSError):  # on a full disk, pruning still needs the size in memory
                self._write_record(self._records[name])

    @asynccontextmanager
    async def acquire(
        self, id: str, sharing: str, owner: tuple[int, int], mode: int, kind: str = CACHE_MOUNT_KIND, variant: str = ""
    ) -> AsyncIterator[tuple[Path, bool]]:
        """Yield the cache's directory and whether it is new. "locked" waits for other users; "private" picks an unused instance.

        Each `variant` of an ID has its own directories.
        """
        key = f"{id}\0{variant}" if variant else id
        name = self._unused_name(key, kind) if sharing == "private" else _dir_name(key, 0, kind)
        self._refcounts[name] += 1
        try:
            if sharing == "locked":
                async with self._locks[name]:
                    yield self._open(name, id, owner, mode, kind)
            else:
                yield self._open(name, id, owner, mode, kind)
        finally:
            self._refcounts[name] -= 1
            if not self._refcounts[name]:
                del self._refcounts[name]
            self._unmeasured.add(name)
            if kind == LOCAL_SOURCE_KIND and not self.is_in_use(name):
                self._remove_if_empty(name)

    def _remove_if_empty(self, name: str) -> None:
        """Remove a mirror that a rejected or aborted transfer left empty. The next transfer may get another directory."""
        with suppress(OSError):  # the directory was never created, or is left for a prune
            if not any(self.data_dir(name).iterdir()):
                shutil.rmtree(self.evict(name))

    def _unused_name(self, id: str, kind: str) -> str:
        number = 0
        while self.is_in_use(name := _dir_name(id, number, kind)):
            number += 1
        return name

    def _open(self, name: str, id: str, owner: tuple[int, int], mode: int, kind: str) -> tuple[Path, bool]:
        now, old, path = datetime.now(UTC), self._records.get(name), self.data_dir(name)
        record = CacheMount(name=name, id=id, created_at=now, used_at=now, kind=kind)
        if old:
            record = msgspec.structs.replace(old, used_at=now, uses=old.uses + 1)
        with translate_disk_full("the build cache"):
            if old is None:
                path.mkdir(parents=True)
                os.chown(path, *owner)
                path.chmod(mode)
            self._write_record(record)
        return path, old is None

    def _write_record(self, record: CacheMount) -> None:
        write_file_atomically(
            self._layout.caches / record.name / _RECORD_FILE, msgspec.json.encode(record), durable=False
        )
        self._records[record.name] = record


def _dir_name(id: str, number: int, kind: str) -> str:
    key = id if kind == CACHE_MOUNT_KIND else f"{kind}\0{id}"
    return hashlib.sha256(f"{number} {key}".encode()).hexdigest()[:32]
