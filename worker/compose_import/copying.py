"""Copies a path that may be changing, with the scanner and the applier of volume moves. The source is only read."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import Conflict
from common.ids import random_hex_id
from worker.host.host import filesystem_type
from worker.images.overlay import mounts_below
from worker.runtime.syscalls import open_directory, syncfs
from worker.storage.replication.child_client import SEGMENTS_DIR, ReplicationHelperPool, VolumeScanJob
from worker.storage.replication.index import read_index_summary
from worker.storage.replication.job_types import ApplySegmentJob
from worker.storage.replication.manifest import write_file_manifest
from worker.storage.replication.walk import HardlinkFinder, walk_tree

_REPLICA_ID = "import"
_BLOCK_SIZE = 512  # of st_blocks


def measure_source(source: str) -> int:
    """Return the bytes that a copy takes. Blocking. Raises Conflict if it would be incomplete."""
    path = Path(source).resolve()
    if path.is_file():
        return path.stat().st_size
    if not path.exists():
        raise Conflict(f"{source} does not exist on the node: restore it, or create it if it has no data")
    if not path.is_dir():
        raise Conflict(f"{source} is a socket, a pipe or a device: mount it by its absolute path")
    if nested := mounts_below(path):
        raise Conflict(f"{source} contains the mount point {nested[0]}: mount {source} by its absolute path")
    hardlinks = HardlinkFinder()
    with open_directory(path) as root:
        items = walk_tree(root, lambda: None)
        return sum(item.status.st_blocks * _BLOCK_SIZE for item in items if not hardlinks.find_source(item))


class PathCopy:
    """Keeps `destination` equal to `source`. `scratch` is an empty directory on the destination's file system."""

    def __init__(self, helpers: ReplicationHelperPool, source: Path, destination: Path, scratch: Path) -> None:
        self._helpers = helpers
        self._source = source
        self._destination = destination
        self._scratch = scratch
        self._snapshot_id = ""

    async def run_pass(self, on_copied: Callable[[int], None], *, is_final: bool) -> None:
        """Copy what has changed, and report it in bytes. The result is exact only if nothing writes to the source."""
        if await asyncio.to_thread(self._source.is_dir):
            await self._copy_directory(on_copied, is_final=is_final)
        elif is_final:
            await run_in_thread_shielded(self._copy_file)

    async def _copy_directory(self, on_copied: Callable[[int], None], *, is_final: bool) -> None:
        job = await run_in_thread_shielded(self._plan_scan, is_final)
        segments: asyncio.Queue[int | None] = asyncio.Queue()  # the scanner limits how many are pending
        async with self._helpers.start_scanner(job, segments.put_nowait) as scanner, asyncio.TaskGroup() as group:
            group.create_task(self._apply_segments(segments, on_copied))
            await scanner.start_pass(None)
            await scanner.finish_pass()
            segments.put_nowait(None)
        self._snapshot_id = job.snapshot_id
        await run_in_thread_shielded(self._finish_pass)

    def _plan_scan(self, is_final: bool) -> VolumeScanJob:
        index = self._scratch / "index"
        base = self._snapshot_id or random_hex_id()
        manifests = {}
        if not self._snapshot_id:
            self._destination.mkdir(parents=True, exist_ok=True)
            manifests[base] = self._scratch / "manifest"
            key, _ = read_index_summary(index)
            write_file_manifest(manifests[base], key, ())
        source = self._source.resolve()
        return VolumeScanJob(
            data_dir=source,
            index=index,
            scratch=self._scratch,
            snapshot_id=random_hex_id(),
            bases={_REPLICA_ID: base},
            manifests=manifests,
            filesystem=filesystem_type(source),
            blocks_services=is_final,
        )

    async def _apply_segments(self, segments: asyncio.Queue[int | None], on_copied: Callable[[int], None]) -> None:
        while number := await segments.get():
            segment = self._scratch / SEGMENTS_DIR / str(number)
            await self._helpers.run_job(ApplySegmentJob(do="take", folder=str(self._destination), part=str(segment)))
            on_copied(segment.stat().st_size)
            await run_in_thread_shielded(segment.unlink)

    def _finish_pass(self) -> None:
        (self._scratch / SEGMENTS_DIR).rmdir()
        with open_directory(self._destination) as root:
            syncfs(root)  # otherwise the final pass would wait for this data

    def _copy_file(self) -> None:
        status = self._source.stat()
        self._destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(self._source, self._destination)
        os.chown(self._destination, status.st_uid, status.st_gid)
        shutil.copystat(self._source, self._destination)
