"""Makes a point-in-time staging copy of a volume or a replica that is being written to, and saves it.

A child process (mirror.py) copies the volume live, with reflinks if possible. Its writers are then frozen while it updates the copy.
"""

from __future__ import annotations

import asyncio
import json
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from common.errors import NoSpace, ShoalError
from common.host.child_process import python_command
from common.host.process_activity import watch_process_activity
from common.ids import random_hex_id
from common.text.sizes import format_size
from worker.host.host import filesystem_type
from worker.images.jobs import parse_job_result
from worker.images.layout import remove_tree, translate_disk_full
from worker.storage.backups.file_versions import FileVersionStore, snapshot_of_record
from worker.storage.backups.repository import BackupRepository, ProgressMessages
from worker.storage.backups.subprocesses import run_command, spawn_process
from worker.storage.replication.change_tracker import TRACKABLE_FILESYSTEMS
from worker.storage.replication.free_space import available_replica_space
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.reflink import supports_reflink
from worker.volumes.local import LocalVolumeStore
from worker.volumes.pool.projects import exclude_from_pool_usage

_MAX_CATCH_UP_PASSES = 3
_VERSIONS_FILE = "versions"

BackupHooks = Callable[[str], AbstractAsyncContextManager[bool]]  # see VolumeReplicator.with_backup_hooks


class StagingSpaceInUse(NoSpace):
    """A staging copy does not fit while that of volume `holder` exists. `released` is set when that one has been removed."""

    def __init__(self, cause: NoSpace, holder: str, released: asyncio.Event) -> None:
        super().__init__(f"{cause.message}. The running backup of volume {holder} also has a staging copy")
        self.holder = holder
        self.released = released


class StagingCopies:
    """Tracks the staging copies of this node's volumes, which compete for its free space."""

    def __init__(self) -> None:
        self._volumes: dict[asyncio.Event, str] = {}  # by the event that reports the copy's removal, oldest first

    @asynccontextmanager
    async def track(
        self, name: str, staging: AbstractAsyncContextManager[VolumeStagingCopy]
    ) -> AsyncIterator[VolumeStagingCopy]:
        """Enter `staging`. Raises its errors, or StagingSpaceInUse."""
        released = asyncio.Event()
        try:
            async with staging as staged:
                self._volumes[released] = name
                yield staged
        except NoSpace as error:
            if released in self._volumes or not self._volumes:
                raise
            other_released, other = next(iter(self._volumes.items()))
            raise StagingSpaceInUse(error, other, other_released) from None
        finally:
            self._volumes.pop(released, None)
            released.set()


class StagedMoment(NamedTuple):
    """Describes when the source held the staged data, and the freeze that this required."""

    taken_at: datetime
    frozen_containers: int = 0
    frozen_seconds: float = 0.0


class VolumeStagingCopy(NamedTuple):
    """Describes a staging copy. A file with the same size and mtime in the snapshot `parent` also has the same content."""

    directory: Path
    moment: StagedMoment
    versions: FileVersionStore
    parent: str

    async def save(
        self, repository: BackupRepository, name: str, tags: Sequence[str], options: Sequence[str] = ()
    ) -> ProgressMessages:
        saving = repository.save(
            name, self.directory, tags=tags, taken_at=self.moment.taken_at, options=options, parent=self.parent
        )
        async with aclosing(saving) as messages:
            async for message in messages:
                if result := message.get("aux"):
                    record = self.directory.with_name(_VERSIONS_FILE)
                    with suppress(OSError):  # without a record, the next backup reads everything
                        await asyncio.to_thread(self.versions.replace_record, record, result["ID"])
                yield message


@asynccontextmanager
async def stage_volume_for_backup(
    volumes: LocalVolumeStore, quiescer: VolumeQuiescer, name: str, hooks: BackupHooks, repository: str = ""
) -> AsyncIterator[VolumeStagingCopy]:
    """Yield a temporary copy of the volume, for a backup to `repository`. Raises NotFound, Unavailable or NoSpace."""
    user = f"backup-{random_hex_id()[:12]}"
    source = await volumes.acquire(name, user)
    try:
        capture = partial(_capture_volume, quiescer, name, hooks)
        async with stage_directory(volumes, name, source, repository, capture) as staged:
            yield staged
    finally:
        await volumes.release(name, user)


@asynccontextmanager
async def stage_directory(
    volumes: LocalVolumeStore,
    name: str,
    source: Path,
    repository: str,
    capture: Callable[[Process], Awaitable[StagedMoment]],
) -> AsyncIterator[VolumeStagingCopy]:
    """Yield a temporary copy of `source`, stored next to the volumes. `capture` runs the passes that make it consistent."""
    directory = volumes.replicas_dir.with_name(f".backup-{random_hex_id()[:12]}")  # leftovers are removed at startup
    versions = FileVersionStore(source, repository)
    filesystem = await asyncio.to_thread(filesystem_type, source)
    parent = ""
    try:
        with translate_disk_full("the backup"):
            directory.mkdir(mode=0o700)
            await asyncio.to_thread(exclude_from_pool_usage, directory)
            async with _start_mirror(name, source, directory / "data", filesystem) as mirror:
                await run_mirror_pass(mirror, "live")
                moment = await capture(mirror)
                if filesystem in TRACKABLE_FILESYSTEMS:  # elsewhere, ctimes may not reveal every write
                    parent = await _record_versions(mirror, directory / _VERSIONS_FILE, versions)
        yield VolumeStagingCopy(directory / "data", moment, versions, parent)
    finally:
        await remove_tree(directory)


@asynccontextmanager
async def _start_mirror(name: str, source: Path, dest: Path, filesystem: str) -> AsyncIterator[Process]:
    dest.mkdir()
    options = []
    if await asyncio.to_thread(_can_reflink, source, dest):
        options.append("--reflink")
    else:
        await _require_space_for_copy(name, source, dest)
    if filesystem in TRACKABLE_FILESYSTEMS:
        options.append("--track-changes")
    if filesystem in ("tmpfs", "ramfs"):  # mmap writes set no timestamps there
        options.append("--ignore-timestamps")

    command = python_command("worker.storage.backups.mirror", str(source), str(dest), *options)
    async with spawn_process(
        "setpriv", "--pdeathsig", "KILL", *command.argv, env=command.env, stderr_fd=None, stdin=PIPE
    ) as mirror:
        with watch_process_activity(mirror.pid):
            yield mirror


async def _capture_volume(quiescer: VolumeQuiescer, name: str, hooks: BackupHooks, mirror: Process) -> StagedMoment:
    async with hooks(name) as pause:
        taken_at = datetime.now(UTC)
        if not pause:
            await run_mirror_pass(mirror, "live")  # copies what the hook wrote
            return StagedMoment(taken_at)

        await prepare_frozen_pass(mirror, lambda: quiescer.iter_writer_pids(name))
        async with quiescer.quiesced(name) as writers:
            started = time.monotonic()
            taken_at = datetime.now(UTC)
            await run_mirror_pass(mirror, "frozen", quiescer.iter_writer_pids(name))
            return StagedMoment(taken_at, len(writers), time.monotonic() - started)


async def prepare_frozen_pass(mirror: Process, iter_writer_pids: Callable[[], Iterable[int]]) -> None:
    """Run live passes until one is short, because the frozen pass copies what changed during the previous one."""
    for _ in range(_MAX_CATCH_UP_PASSES):
        should_catch_up = await run_mirror_pass(mirror, "live", iter_writer_pids())
        if not should_catch_up:
            return


async def run_mirror_pass(mirror: Process, kind: str, writer_pids: Iterable[int] | None = None) -> bool:
    """Call `VolumeMirror.update` in the child process."""
    request = {"kind": kind, "writer_pids": await asyncio.to_thread(_list_pids, writer_pids)}
    return await _call_mirror(mirror, request)


async def _record_versions(mirror: Process, record: Path, versions: FileVersionStore) -> str:
    """Write the copy's file versions to `record`. Return the last backup's snapshot ID if it is a safe parent, or else ""."""
    previous = await asyncio.to_thread(versions.find_record)
    is_safe = await _call_mirror(mirror, {"kind": "versions", "record": str(record), "previous": str(previous or "")})
    return snapshot_of_record(previous) if previous and is_safe else ""


async def _call_mirror(mirror: Process, request: dict[str, Any]) -> bool:
    assert mirror.stdin is not None
    assert mirror.stdout is not None
    mirror.stdin.write(f"{json.dumps(request)}\n".encode())
    response = await mirror.stdout.readline()
    if not response.endswith(b"\n"):
        raise ShoalError(f"the process that copies the volume exited with status {await mirror.wait()}")
    return bool(parse_job_result(response))


def _list_pids(pids: Iterable[int] | None) -> list[int] | None:
    try:
        return None if pids is None else list(pids)
    except OSError:  # a container was removed meanwhile
        return None


async def _require_space_for_copy(name: str, source: Path, dest: Path) -> None:
    # The exit code is 1 if a file is deleted during the scan.
    usage = await run_command("du", "--summarize", "--one-file-system", "--block-size=1", str(source), ok_codes=(0, 1))
    needed = int(usage.partition(b"\t")[0] or 0)
    available = available_replica_space(dest)
    if needed > available:
        raise NoSpace(
            f"not enough disk space to back up volume {name}: its staging copy needs {format_size(needed, 3)}, but the node can "
            f"spare only {format_size(available, 3)}. Free some space, schedule the backup and set `copies` so that it reads a "
            "replica, or use a volume pool (`shoald setup --volume-pool`), which needs no copy"
        )


def _can_reflink(source: Path, dest: Path) -> bool:
    return source.stat().st_dev == dest.stat().st_dev and supports_reflink(dest.parent)
