"""Saves, lists, extracts and deletes the snapshots of one restic repository.

Long operations yield progress messages in the format of `docker pull`. Snapshots use the path /volumes/NAME and the node ID as
their host name, in a standard repository, so restic alone can list and restore them.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from worker.images.diff import disk_usage
from worker.storage.backups.inside import VOLUMES_ROOT
from worker.storage.backups.restic import (
    ResticRunner,
    refused_deletion_error,
    supports_sparse_restore,
)
from worker.storage.backups.restic_proxy import describe_node_errors
from worker.storage.backups.restore_space import RestoreSpaceGuard
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.backups.snapshots import (
    EMPTY_TAG,
    BackupSnapshot,
    assign_snapshot_lineages,
    format_ordering_tags,
    format_size_tag,
    parse_snapshot_size,
)

ProgressMessages = AsyncGenerator[dict[str, Any], None]
SAVING_STATUS = "Saving"  # of the progress messages of an upload
SnapshotListings = dict[tuple[str, str], bytes]  # the last output of `restic snapshots`, by directory and key
FORGET_BATCH_SIZE = 1000  # snapshot IDs per command line


class _ResticSnapshot(msgspec.Struct, frozen=True):
    """Holds a snapshot as listed by `restic snapshots --json`."""

    id: str
    time: datetime
    hostname: str = ""
    paths: list[str] = []
    tags: list[str] | None = None


class _ResticStats(msgspec.Struct, frozen=True):
    """Holds the output of `restic stats --json`."""

    total_size: int = 0


class BackupRepository:
    """Operates on an existing repository. All methods may raise ShoalError, and Conflict means that the repository is locked."""

    def __init__(self, restic: ResticRunner, listings: SnapshotListings | None = None) -> None:
        self.restic = restic
        self.target = restic.target
        self._listings = {} if listings is None else listings

    async def list_snapshots(self, name: str = "") -> list[BackupSnapshot]:
        """Return the snapshots of one volume, or of all, oldest first."""
        return await asyncio.to_thread(_parse_snapshots, await self._read_listing(), name)

    async def _read_listing(self) -> bytes:
        """Return the output of `restic snapshots`. A directory's last output is reused while it has the same snapshots."""
        directory = self.target.directory
        previous = self._listings.get((directory, self.target.key))
        if previous is not None and await asyncio.to_thread(_is_listing_current, previous, directory):
            return previous

        listing = await self.restic.run("snapshots", "--json", "--no-lock")
        if directory:
            self._listings[directory, self.target.key] = listing
        return listing

    async def save(
        self,
        name: str,
        directory: Path,
        *,
        tags: Sequence[str] = (),
        taken_at: datetime | None = None,
        options: Sequence[str] = (),
        parent: str | None = None,
    ) -> ProgressMessages:
        """Back up `directory`, which holds the data as of `taken_at` and must not change during the call.

        `options` are passed to `restic backup`. The final message's `aux` holds the snapshot ID, its Size and the bytes Added.

        For a staging copy, `parent` is the snapshot with which restic compares sizes and mtimes. If it is "" or was deleted, restic
        reads all files.
        """
        if await asyncio.to_thread(_is_empty_directory, directory):
            tags = [*tags, EMPTY_TAG]
        tags = [*tags, format_size_tag(await asyncio.to_thread(disk_usage, directory))]
        existing = await self.list_snapshots(name)
        if parent is not None:
            options = [*options, *_format_parent_options(parent, existing)]
        tags = [*tags, *format_ordering_tags(existing, datetime.now(UTC))]
        time = f"{(taken_at or datetime.now(UTC)).astimezone(UTC):%Y-%m-%d %H:%M:%S.%f}"
        arguments = "backup", *options, "--time", time, *(f"--tag={tag}" for tag in tags), f"{VOLUMES_ROOT}/{name}"
        summary = dict[str, Any]()
        async with aclosing(self.restic.stream_json(*arguments, name=name, directory=directory)) as documents:
            async for document in documents:
                if document["message_type"] == "status":
                    yield self._describe_upload(name, document)
                elif document["message_type"] == "summary":
                    summary = document
        snapshot, size = summary.get("snapshot_id", ""), summary.get("total_bytes_processed", 0)
        yield progress_message(name, "Saved")
        if self.restic.failed_nodes:
            errors = describe_node_errors(self.restic.failed_nodes)
            yield {"status": f"Some nodes of the target missed this backup and will be synced later: {errors}"}
        yield {"status": f"Backed up volume {name} as snapshot {snapshot[:8]}"}
        yield {"aux": {"ID": snapshot, "Size": size, "Added": summary.get("data_added", 0)}}

    def _describe_upload(self, name: str, status: Mapping[str, Any]) -> dict[str, Any]:
        """Count only the data that is in the repository. The upload is incomplete until its snapshot is stored."""
        assert self.restic.progress is not None
        total = status.get("total_bytes", 0)
        sent = int(status.get("bytes_done", 0) * self.restic.progress.measure_sent_share())
        return progress_message(name, SAVING_STATUS, min(sent, total * 99 // 100), total)

    async def extract(
        self,
        snapshot: BackupSnapshot,
        directory: Path,
        *,
        verify: bool = False,
        only: str = "",
        size: int | None = None,
        use_reserve: bool = False,
    ) -> ProgressMessages:
        """Write the snapshot's files into an empty directory, or `only` the one with that relative path.

        With `verify`, also read them back and compare their hashes. `size` is the result of `restore_size`, if known.
        Raises NoSpace before the files reach the disk's reserve or, with `use_reserve`, before they fill the disk.
        """
        guard = RestoreSpaceGuard(directory, size, use_reserve=use_reserve)
        guard.check()
        name = snapshot.volume
        options = [*(["--sparse"] if await supports_sparse_restore() else []), *(["--verify"] if verify else [])]
        arguments = (
            "restore",
            "--no-lock",
            *options,
            "--target",
            "/",
            "--include",
            str(Path(VOLUMES_ROOT, name, only)),
            snapshot.id,
        )
        async with aclosing(
            self.restic.stream_json(*arguments, name=name, directory=directory, guard=guard)
        ) as documents:
            async for document in documents:
                if document["message_type"] == "status":
                    done, total = document.get("bytes_restored", 0), document.get("total_bytes", 0)
                    yield progress_message(name, "Restoring", done, total)

    async def restore_size(self, *snapshots: BackupSnapshot) -> int:
        """Return the total size of the snapshots' files in bytes."""
        if not snapshots:
            return 0
        output = await self.restic.run("stats", "--json", "--no-lock", *(snapshot.id for snapshot in snapshots))
        return msgspec.json.decode(output.splitlines()[-1], type=_ResticStats).total_size

    async def forget_expired(self, name: str, tag: str, keep: Mapping[str, int]) -> None:
        """Forget the snapshots with the cluster's `tag` that `keep` does not retain. Raises Forbidden if the server is append-only."""
        if not (keep and (expired := select_expired_snapshots(await self.list_snapshots(name), tag, keep))):
            return
        for start in range(0, len(expired), FORGET_BATCH_SIZE):
            await self.restic.run("forget", *expired[start : start + FORGET_BATCH_SIZE])
        remaining = {snapshot.id for snapshot in await self.list_snapshots(name)}
        if not remaining.isdisjoint(expired):  # restic 0.18 does not report this failure
            raise refused_deletion_error(self.restic.location)

    async def prune(self) -> None:
        """Free the space of forgotten snapshots."""
        await self.restic.run("prune")

    async def check(self, *, read_data: bool = False) -> ProgressMessages:
        """Check the repository's integrity. With `read_data`, also read and verify all stored data."""
        async with aclosing(self.restic.stream_lines("check", *(["--read-data"] if read_data else []))) as lines:
            async for line in lines:
                yield {"stream": f"{line.decode(errors='replace')}\n"}


def _format_parent_options(parent: str, existing: Sequence[BackupSnapshot]) -> list[str]:
    matches = [snapshot.id for snapshot in existing if parent and snapshot.id.startswith(parent)]
    if len(matches) != 1:
        return ["--force"]
    return ["--ignore-inode", "--parent", matches[0]]  # this also ignores the ctime


def _is_listing_current(listing: bytes, directory: str) -> bool:
    """Compare the snapshots' IDs with the names of their files. An ID is the hash of its file, so a snapshot never changes."""
    try:
        names = os.listdir(Path(directory, "snapshots"))
    except OSError:  # restic reports the cause
        return False
    return {entry.id for entry in _decode_listing(listing)} == set(names)


def _decode_listing(listing: bytes) -> list[_ResticSnapshot]:
    return msgspec.json.decode(listing, type=list[_ResticSnapshot] | None) or []


def _parse_snapshots(output: bytes, name: str) -> list[BackupSnapshot]:
    prefix = f"{VOLUMES_ROOT}/"
    return assign_snapshot_lineages(
        BackupSnapshot(
            id=entry.id,
            volume=path.removeprefix(prefix),
            node=entry.hostname,
            time=entry.time.astimezone(UTC),
            tags=entry.tags or [],
            size=parse_snapshot_size(entry.tags or ()),
        )
        for entry in _decode_listing(output)
        for path in entry.paths
        if path.startswith(prefix) and name in ("", path.removeprefix(prefix))
    )


def _is_empty_directory(directory: Path) -> bool:
    with os.scandir(directory) as entries:
        return next(entries, None) is None


def progress_message(name: str, status: str, done: int = 0, total: int = 0) -> dict[str, Any]:
    return {"id": name, "status": status, "progressDetail": {"current": done, "total": total} if total else {}}
