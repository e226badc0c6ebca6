"""Maintains the build cache: lists and prunes records, enforces the size limit, and makes new records durable."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common.api.filters import Filters
from common.api.timestamps import parse_datetime
from common.errors import InvalidArgument, ShoalError
from worker.builder.build_state import BuilderComponents
from worker.builder.cachemounts import CACHE_MOUNT_KIND, LOCAL_SOURCE_KIND, CacheMount
from worker.builder.file_workers import HelperPool
from worker.builder.snapshot import Snapshot
from worker.engine.views.formatting import rfc3339
from worker.images.layout import remove_tree

log = structlog.get_logger()
CACHE_FILTERS = ("until", "unused-for", "id", "parent", "type", "description", "inuse", "shared", "private")
_MOUNT_DESCRIPTIONS = {CACHE_MOUNT_KIND: "cached mount", LOCAL_SOURCE_KIND: "local source"}
_MAINTENANCE_DELAY = 0.2  # seconds; lets a fully cached build send its response first
_DISK_SHARE_DIVISOR = 10  # the cache may use a tenth of the disk


class CacheRecord(msgspec.Struct, frozen=True, kw_only=True):
    """One build cache record. `size` is in bytes, and `shared` means that an image has the same layer."""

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

    def to_api(self) -> dict[str, Any]:
        """Return the record in the format of GET /system/df."""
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


class BuildCache:
    def __init__(self, tools: BuilderComponents) -> None:
        self._tools = tools
        self._wake = asyncio.Event()

    def list_records(self) -> list[CacheRecord]:
        images = {chain for stored in self._tools.images.components.catalog for chain in stored.chains}
        shared: dict[str, bool] = {}
        found = []
        for snapshot in sorted(self._tools.snapshots, key=lambda one: one.created_at):
            shared[snapshot.id] = (
                snapshot.chain in images if not snapshot.is_empty else shared.get(snapshot.parent, True)
            )
            found.append(self._snapshot_record(snapshot, shared[snapshot.id]))
        return [*found, *(self._mount_record(mount) for mount in self._tools.caches)]

    def _snapshot_record(self, one: Snapshot, shared: bool) -> CacheRecord:
        return CacheRecord(
            id=one.id,
            parents=(one.parent,) if one.parent else (),
            kind="internal" if one.description == "image" and one.is_empty else "regular",
            description=one.description,
            in_use=self._tools.snapshots.is_pinned(one.id),
            shared=shared,
            size=max(one.size, 0),
            created_at=one.created_at,
            used_at=one.used_at,
            uses=one.uses,
        )

    def _mount_record(self, one: CacheMount) -> CacheRecord:
        return CacheRecord(
            id=one.name,
            kind=one.kind,
            description=f"{_MOUNT_DESCRIPTIONS[one.kind]} {one.id}",
            in_use=self._tools.caches.is_in_use(one.name),
            size=one.size,
            created_at=one.created_at,
            used_at=one.used_at,
            uses=one.uses,
        )

    def filter_records(self, filters: Filters) -> list[CacheRecord]:
        """Return the user-visible records that match the filters. Raises InvalidArgument."""
        fits = _filter_predicate(filters)
        return [row for row in self.list_records() if row.kind != "internal" and fits(row)]

    def disk_usage(self) -> list[dict[str, Any]]:
        return [row.to_api() for row in self.list_records() if row.kind != "internal"]

    async def prune(self, filters: Filters, *, every: bool, keep: int = 0, free: int = 0) -> dict[str, Any]:
        """Remove unused records, least recently used first. Records shared with images are kept unless `every` is set.

        Stops once the cache is down to `keep` bytes or the disk has `free` bytes available. Raises InvalidArgument.
        """
        removable = _prune_predicate(filters, every)
        removed, space = await self._remove([row for row in self.list_records() if removable(row)], keep, free)
        return {"CachesDeleted": removed or None, "SpaceReclaimed": space}

    async def _remove(self, rows: Iterable[CacheRecord], keep: int, free: int) -> tuple[list[str], int]:
        """Remove records and return their ids and the bytes freed. A parent is removed only after all its children."""
        removed: list[str] = []
        space, total = 0, sum(row.size for row in self.list_records() if not row.shared)
        pending, graves = sorted(rows, key=lambda row: row.used_at), list[Path]()
        enough = self._stop_condition(keep, free)
        while pending and not enough(total - space, space):
            standing = self._tools.snapshots.parent_ids()
            row = next((row for row in pending if row.id not in standing), None)
            if row is None:
                break
            pending.remove(row)
            if (grave := self._evict(row)) is not None:
                graves.append(grave)
            removed.append(row.id)
            space += 0 if row.shared else row.size
        if graves:
            await remove_tree(*graves)
        if removed:
            await self._tools.images.components.garbage.collect()
        return removed, space

    def _stop_condition(self, keep: int, free: int) -> Callable[[int, int], bool]:
        at_first = self._tools.images.components.layout.free_bytes()

        def should_stop(left: int, reclaimed: int) -> bool:
            return bool((keep and left <= keep) or (free and at_first + reclaimed >= free))

        return should_stop

    def _evict(self, row: CacheRecord) -> Path | None:
        if row.kind in _MOUNT_DESCRIPTIONS:
            return self._tools.caches.evict(row.id)
        return self._tools.snapshots.evict(row.id)

    def schedule_maintenance(self) -> None:
        self._wake.set()

    async def run(self) -> None:
        """Run `maintain` after builds, until canceled."""
        while True:
            await self._wake.wait()
            while not self._tools.snapshots.has_unsynced():
                await asyncio.sleep(_MAINTENANCE_DELAY)
                # A newly started build holds the warm helper, so measuring now would start another process.
                if not any(self._tools.caches.is_in_use(mount.name) for mount in self._tools.caches.unmeasured()):
                    break
            self._wake.clear()
            try:
                await self.maintain()
            except (ShoalError, OSError) as error:
                # A helper was killed or the disk is full. The next build triggers a retry.
                log.warning("the size of the build cache could not be determined", error=str(error))

    async def maintain(self) -> None:
        sizes: dict[str, int] = {}
        unknown = [snapshot for snapshot in self._tools.snapshots if snapshot.size < 0]
        mounts = self._tools.caches.unmeasured()
        if unknown or mounts:
            async with HelperPool(self._tools.spare) as helpers:
                for snapshot in unknown:
                    await self._measure_snapshot(helpers, snapshot, sizes)
                for mount in mounts:
                    job = "mirrored" if mount.kind == LOCAL_SOURCE_KIND else "usage"
                    folder = str(self._tools.caches.data_dir(mount.name))
                    await self._tools.caches.record_size(mount.name, helpers.run(job, folder=folder))
        await self._tools.snapshots.flush(sizes)
        limit = self._size_limit()
        if sum(row.size for row in self.list_records() if not row.shared) > limit:
            await self._remove([row for row in self.list_records() if not row.in_use], limit, 0)

    async def _measure_snapshot(self, helpers: HelperPool, snapshot: Snapshot, sizes: dict[str, int]) -> None:
        try:
            sizes[snapshot.id] = await helpers.run("usage", folder=str(self._tools.layout.diff_dir(snapshot.id)))
        except ShoalError:
            if snapshot.id in self._tools.snapshots and self._tools.snapshots[snapshot.id].link:
                raise

    def _size_limit(self) -> int:
        status = os.statvfs(self._tools.layout.snapshots)
        return status.f_blocks * status.f_frsize // _DISK_SHARE_DIVISOR


def _prune_predicate(filters: Filters, every: bool) -> Callable[[CacheRecord], bool]:
    """Return a predicate for prunable records: not in use, and not shared unless requested. Raises InvalidArgument."""
    fits = _filter_predicate(filters)
    with_shared = every or "shared" in filters or "private" in filters
    return lambda row: fits(row) and not row.in_use and (with_shared or not row.shared)


def _filter_predicate(filters: Filters) -> Callable[[CacheRecord], bool]:
    """Compile the filters into a predicate. Raises InvalidArgument."""
    moments = [parse_datetime(text) for name in ("until", "unused-for") for text in filters.values(name)]
    if len(moments) > 1:
        raise InvalidArgument("more than one until filter specified")
    switches = {
        "in_use": filters.flag("inuse"),
        "shared": filters.flag("shared"),
    }
    if (private := filters.flag("private")) is not None:
        switches["shared"] = not private

    def matches(row: CacheRecord) -> bool:
        if any(wanted is not None and getattr(row, name) is not wanted for name, wanted in switches.items()):
            return False
        named = (
            filters.matches_prefix("id", row.id)
            and filters.matches_exact("type", row.kind)
            and filters.matches_regex("description", row.description)
        )
        below = not filters.values("parent") or any(parent in filters.values("parent") for parent in row.parents)
        return named and below and filters.matches_labels({}) and all(row.used_at < moment for moment in moments)

    return matches
