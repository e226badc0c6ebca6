"""Folders that are kept from build to build: those of RUN --mount=type=cache, and clients' files.

They are shared, taken alone or waited for, as the Dockerfile says.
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

from common.durable import write_file
from worker.build.layout import Layout
from worker.images.layout import disk_errors
from worker.node.locks import Locks

MOUNT, SOURCE = "exec.cachemount", "source.local"  # as BuildKit names them
_RECORD = "cache.json"


class CacheMount(msgspec.Struct, frozen=True, kw_only=True):
    """`name`: of its folder; `id` as the Dockerfile, or the client, has it. `size` in bytes when it was last counted."""

    name: str
    id: str
    created_at: datetime
    used_at: datetime
    uses: int = 1
    size: int = 0
    kind: str = MOUNT


class CacheMounts:
    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._all: dict[str, CacheMount] = {}
        self._used: set[str] = set()
        self._users: Counter[str] = Counter()
        self._locks = Locks()

    def start_up(self) -> None:
        """Find what is there; a folder without a whole record is none: nothing syncs records."""
        for folder in self._layout.caches.iterdir():
            try:
                self._all[folder.name] = msgspec.json.decode((folder / _RECORD).read_bytes(), type=CacheMount)
            except (FileNotFoundError, msgspec.DecodeError):
                folder.rename(self._layout.grave())

    def __iter__(self) -> Iterator[CacheMount]:
        return iter(tuple(self._all.values()))

    def folder(self, name: str) -> Path:
        return self._layout.caches / name / "data"

    def held(self, name: str) -> bool:
        return self._users[name] > 0

    def forget(self, name: str) -> Path:
        """Take an unused one away; the caller removes the folder that is returned."""
        grave = self._layout.grave()
        os.rename(self._layout.caches / name, grave)
        del self._all[name]
        self._used.discard(name)
        return grave

    def uncounted(self) -> list[CacheMount]:
        """Those that were used since their size was last counted."""
        return [self._all[name] for name in self._used if name in self._all]

    async def count(self, name: str, measuring: Awaitable[int]) -> None:
        """Note the bytes that `measuring` finds in its folder. A use that ends meanwhile leaves it uncounted."""
        self._used.discard(name)
        try:
            size = await measuring
        except BaseException:
            self._used.add(name)
            raise
        if name in self._all and size != self._all[name].size:
            self._all[name] = msgspec.structs.replace(self._all[name], size=size)
            with suppress(OSError):  # on a full disk the size counts all the more: by it the cache gives room back
                self._note(self._all[name])

    @asynccontextmanager
    async def take(
        self, id: str, sharing: str, owner: tuple[int, int], mode: int, kind: str = MOUNT
    ) -> AsyncIterator[tuple[Path, bool]]:
        """(its folder, whether it is new). locked waits for the others, private takes one that nobody uses."""
        name = self._free(id, kind) if sharing == "private" else _name(id, 0, kind)
        self._users[name] += 1
        try:
            if sharing == "locked":
                async with self._locks[name]:
                    yield self._open(name, id, owner, mode, kind)
            else:
                yield self._open(name, id, owner, mode, kind)
        finally:
            self._users[name] -= 1
            self._used.add(name)
            if kind == SOURCE and not self.held(name):
                self._drop_empty(name)

    def _drop_empty(self, name: str) -> None:
        """A transfer that was refused or broken off has left nothing to keep, and the client's next one may get another folder."""
        with suppress(OSError):  # it was never made, or it stays until a prune
            if not any(self.folder(name).iterdir()):
                shutil.rmtree(self.forget(name))

    def _free(self, id: str, kind: str) -> str:
        number = 0
        while self.held(name := _name(id, number, kind)):
            number += 1
        return name

    def _open(self, name: str, id: str, owner: tuple[int, int], mode: int, kind: str) -> tuple[Path, bool]:
        now, old, path = datetime.now(UTC), self._all.get(name), self.folder(name)
        record = CacheMount(name=name, id=id, created_at=now, used_at=now, kind=kind)
        if old:
            record = msgspec.structs.replace(old, used_at=now, uses=old.uses + 1)
        with disk_errors("the build cache"):
            if old is None:
                path.mkdir(parents=True)
                os.chown(path, *owner)
                path.chmod(mode)
            self._note(record)
        return path, old is None

    def _note(self, record: CacheMount) -> None:
        write_file(self._layout.caches / record.name / _RECORD, msgspec.json.encode(record), durable=False)
        self._all[record.name] = record


def _name(id: str, number: int, kind: str) -> str:
    what = id if kind == MOUNT else f"{kind}\0{id}"
    return hashlib.sha256(f"{number} {what}".encode()).hexdigest()[:32]
