"""The build cache seen from outside: its list, pruning it, keeping it within its limit, making it outlive a power cut."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common.errors import InvalidArgument, ShoalError
from common.filters import Filters
from common.moments import date
from worker.build.cachemounts import MOUNT, SOURCE, CacheMount
from worker.build.helpers import Helpers
from worker.build.snapshot import Snapshot
from worker.build.work import Tools
from worker.engine.views.shapes import rfc3339
from worker.images.layout import remove_tree

log = structlog.get_logger()
FILTERS = ("until", "unused-for", "id", "parent", "type", "description", "inuse", "shared", "private")
_KEPT = {MOUNT: "cached mount", SOURCE: "local source"}
_LATER = 0.2  # seconds: after a build from the cache there are only uses to note, and its answer goes first
_SHARE = 10  # a tenth of the disk is the cache's, unless a prune says otherwise


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """One record of the cache; `size` in bytes, `shared`: an image has the same layer."""

    id: str
    parents: tuple[str, ...] = ()
    kind: str = "regular"
    description: str = ""
    in_use: bool = False
    shared: bool = False
    size: int = 0
    created_at: datetime
    used_at: datetime
    uses: int = 1

    def shown(self) -> dict[str, Any]:
        """As GET /system/df has it."""
        return {
            "ID": self.id,
            "Parents": list(self.parents) or None,
            "Type": self.kind,
            "Description": self.description,
            "InUse": self.in_use,
            "Shared": self.shared,
            "Size": self.size,
            "CreatedAt": rfc3339(self.created_at),
            "LastUsedAt": rfc3339(self.used_at),
            "UsageCount": self.uses,
        }


class CacheStore:
    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._wake = asyncio.Event()

    def rows(self) -> list[Row]:
        images = {chain for stored in self._tools.images.parts.catalog for chain in stored.chains}
        shared: dict[str, bool] = {}
        found = []
        for snapshot in sorted(self._tools.snapshots, key=lambda one: one.created_at):
            shared[snapshot.id] = snapshot.chain in images if not snapshot.empty else shared.get(snapshot.parent, True)
            found.append(self._row(snapshot, shared[snapshot.id]))
        return [*found, *(self._mount_row(mount) for mount in self._tools.caches)]

    def _row(self, one: Snapshot, shared: bool) -> Row:
        return Row(
            id=one.id,
            parents=(one.parent,) if one.parent else (),
            kind="internal" if one.description == "image" and one.empty else "regular",
            description=one.description,
            in_use=self._tools.snapshots.held(one.id),
            shared=shared,
            size=max(one.size, 0),
            created_at=one.created_at,
            used_at=one.used_at,
            uses=one.uses,
        )

    def _mount_row(self, one: CacheMount) -> Row:
        return Row(
            id=one.name,
            kind=one.kind,
            description=f"{_KEPT[one.kind]} {one.id}",
            in_use=self._tools.caches.held(one.name),
            size=one.size,
            created_at=one.created_at,
            used_at=one.used_at,
            uses=one.uses,
        )

    def matching(self, filters: Filters) -> list[Row]:
        """The rows that people are shown and that a filter names. Raises InvalidArgument."""
        fits = _match(filters)
        return [row for row in self.rows() if row.kind != "internal" and fits(row)]

    def disk_usage(self) -> list[dict[str, Any]]:
        return [row.shown() for row in self.rows() if row.kind != "internal"]

    async def prune(self, filters: Filters, *, every: bool, keep: int = 0, free: int = 0) -> dict[str, Any]:
        """Remove what no build uses, the longest unused first: without `every` not what images share.

        `keep` bytes of the cache stay; with `free` no more goes than gives the disk that much free space. Raises InvalidArgument.
        """
        removable = _selection(filters, every)
        removed, space = await self._remove([row for row in self.rows() if removable(row)], keep, free)
        return {"CachesDeleted": removed or None, "SpaceReclaimed": space}

    async def _remove(self, rows: Iterable[Row], keep: int, free: int) -> tuple[list[str], int]:
        """What others stand on goes after them, or stays with them."""
        removed: list[str] = []
        space, total = 0, sum(row.size for row in self.rows() if not row.shared)
        pending, graves = sorted(rows, key=lambda row: row.used_at), list[Path]()
        enough = self._enough(keep, free)
        while pending and not enough(total - space, space):
            standing = self._tools.snapshots.parents()
            row = next((row for row in pending if row.id not in standing), None)
            if row is None:
                break
            pending.remove(row)
            if (grave := self._forget(row)) is not None:
                graves.append(grave)
            removed.append(row.id)
            space += 0 if row.shared else row.size
        if graves:
            await remove_tree(*graves)
        if removed:
            await self._tools.images.parts.garbage.collect()
        return removed, space

    def _enough(self, keep: int, free: int) -> Callable[[int, int], bool]:
        at_first = self._tools.images.parts.layout.free_bytes()

        def enough(left: int, reclaimed: int) -> bool:
            return bool((keep and left <= keep) or (free and at_first + reclaimed >= free))

        return enough

    def _forget(self, row: Row) -> Path | None:
        if row.kind in _KEPT:
            return self._tools.caches.forget(row.id)
        return self._tools.snapshots.forget(row.id)

    def seal_later(self) -> None:
        self._wake.set()

    async def run(self) -> None:
        """After builds: count, make durable, keep within the limit. Until cancelled."""
        while True:
            await self._wake.wait()
            while not self._tools.snapshots.has_new():
                await asyncio.sleep(_LATER)
                # A build that has begun meanwhile has the spare helper: counting beside it would start another process.
                if not any(self._tools.caches.held(mount.name) for mount in self._tools.caches.uncounted()):
                    break
            self._wake.clear()
            try:
                await self.settle()
            except (ShoalError, OSError) as error:
                # A helper was killed, or the disk is full: the next build comes here again.
                log.warning("the size of the build cache could not be determined", error=str(error))

    async def settle(self) -> None:
        sizes: dict[str, int] = {}
        unknown = [snapshot for snapshot in self._tools.snapshots if snapshot.size < 0]
        mounts = self._tools.caches.uncounted()
        if unknown or mounts:
            async with Helpers(self._tools.spare) as helpers:
                for snapshot in unknown:
                    await self._count(helpers, snapshot, sizes)
                for mount in mounts:
                    job = "mirrored" if mount.kind == SOURCE else "usage"
                    folder = str(self._tools.caches.folder(mount.name))
                    await self._tools.caches.count(mount.name, helpers.run(job, folder=folder))
        await self._tools.snapshots.seal(sizes)
        limit = self._limit()
        if sum(row.size for row in self.rows() if not row.shared) > limit:
            await self._remove([row for row in self.rows() if not row.in_use], limit, 0)

    async def _count(self, helpers: Helpers, snapshot: Snapshot, sizes: dict[str, int]) -> None:
        try:
            sizes[snapshot.id] = await helpers.run("usage", folder=str(self._tools.layout.diff(snapshot.id)))
        except ShoalError:
            if snapshot.id in self._tools.snapshots and self._tools.snapshots[snapshot.id].link:
                raise

    def _limit(self) -> int:
        status = os.statvfs(self._tools.layout.snapshots)
        return status.f_blocks * status.f_frsize // _SHARE


def _selection(filters: Filters, every: bool) -> Callable[[Row], bool]:
    """What a prune may take: nothing in use, and what images share only where it is asked for. Raises InvalidArgument."""
    fits = _match(filters)
    with_shared = every or "shared" in filters or "private" in filters
    return lambda row: fits(row) and not row.in_use and (with_shared or not row.shared)


def _match(filters: Filters) -> Callable[[Row], bool]:
    """Raises InvalidArgument."""
    moments = [date(text) for name in ("until", "unused-for") for text in filters.values(name)]
    if len(moments) > 1:
        raise InvalidArgument("more than one until filter specified")
    switches = {
        "in_use": filters.flag("inuse"),
        "shared": filters.flag("shared"),
    }
    if (private := filters.flag("private")) is not None:
        switches["shared"] = not private

    def chosen(row: Row) -> bool:
        if any(wanted is not None and getattr(row, name) is not wanted for name, wanted in switches.items()):
            return False
        named = (
            filters.prefix("id", row.id)
            and filters.exact("type", row.kind)
            and filters.match("description", row.description)
        )
        below = not filters.values("parent") or any(parent in filters.values("parent") for parent in row.parents)
        return named and below and filters.labels({}) and all(row.used_at < moment for moment in moments)

    return chosen
