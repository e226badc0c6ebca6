"""Undoes what a remote `shoal watch` synced into mounts, which outlive the containers that a deploy replaces.

Each sync is journaled first (worker/volumes/sync_journal.py), under the version of the task's service. The files are restored before a
task of another version starts. The managers ensure that the next deploy creates one (manager/api/stacks/synced_files.py). A named volume's
journal is not replicated, so its files are also restored before a move, but not after a failover, which `watch` warns about.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import posixpath
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import IO, NamedTuple

import structlog

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import Conflict, Unavailable
from common.project_paths import PATH_KIND_LABEL
from common.projectfiles.listing import DIRECTORY, SYMLINK, encode_name, format_digest
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, Container
from worker.engine.container.record import MountPoint
from worker.images.containerpath import resolve_symlinks
from worker.images.layout import translate_disk_full
from worker.images.tar import tarformat
from worker.images.tar.compression import read_chunks
from worker.images.tar.extractor import split_tar_member_name
from worker.images.tar.tarread import TarByteReader, read_tar_entries
from worker.runtime.syscalls import open_directory
from worker.volumes.local import LocalVolumeStore
from worker.volumes.sync_journal import (
    REGULAR_FILE,
    FileState,
    JournaledDirectory,
    SyncJournal,
    read_journal,
    record_sync,
    restore_originals,
)

_PERSISTENT_MOUNT_TYPES = ("volume", "bind")

log = structlog.get_logger()


class SyncOptions(NamedTuple):
    """Holds the version of the task's service, and whether the sync is allowed to change volumes that can fail over."""

    version: int
    allows_replicated: bool


class SyncedMounts:
    """`directory` holds the journals of bind mounts, and uploads in progress. `can_fail_over` takes a volume's name."""

    def __init__(self, volumes: LocalVolumeStore, directory: Path, can_fail_over: Callable[[str], bool]) -> None:
        self._volumes = volumes
        self._directory = directory
        self._can_fail_over = can_fail_over
        self._lock = asyncio.Lock()  # replicas share volumes, and a half-written file would pass for the application's

    def create_upload_file(self) -> IO[bytes]:
        self._directory.mkdir(0o700, exist_ok=True)
        return tempfile.TemporaryFile(dir=self._directory)

    @asynccontextmanager
    async def recording(
        self, container: Container, root: str, changes: Mapping[str, FileState], options: SyncOptions
    ) -> AsyncIterator[set[str]]:
        """Journal the changes that the block makes to the container's paths. Raises Conflict, NoSpace and Unavailable.

        `root` is the container's root directory, and the caller has acquired its volumes. This yields the changed volumes whose
        journal a failover would lose.
        """
        async with self._lock:
            try:
                with translate_disk_full("the files that watch replaces"):
                    replicated = await run_in_thread_shielded(self._record, container, root, changes, options)
            except OSError as error:
                raise Unavailable(f"cannot save the files that watch would replace: {error}") from None
            yield replicated

    def _record(
        self, container: Container, root: str, changes: Mapping[str, FileState], options: SyncOptions
    ) -> set[str]:
        replicated = set()
        by_directory: dict[JournaledDirectory, dict[str, FileState]] = {}
        journaled = [point for point in container.record.mounts if self._is_writable_directory(point)]
        for path, state in _resolve_paths(root, changes):
            if state.kind != DIRECTORY:
                _require_no_mount_within(path, journaled)

            point = _find_mount(container, path)
            if point and point in journaled:
                if self._can_lose_journal(point):
                    _require_replicated_allowed(path, point, options)
                    replicated.add(point.name)
                name = posixpath.normpath(posixpath.join(point.subpath, posixpath.relpath(path, point.destination)))
                by_directory.setdefault(self._locate(point), {})[name] = state

        service = container.labels.get(SERVICE_NAME_LABEL, "")
        for directory, names in by_directory.items():
            record_sync(directory, names, service, _tag_version(container, options.version))
        return replicated

    def _can_lose_journal(self, point: MountPoint) -> bool:
        """Return whether a failover would keep a synced file and lose its original."""
        return point.type == "volume" and PATH_KIND_LABEL not in point.labels and self._can_fail_over(point.name)

    def _is_writable_directory(self, point: MountPoint) -> bool:
        """A mounted file needs no journal: a sync replaces its mount point in the container, and never its source."""
        return is_persistent_mount(point) and (self._locate(point).data / point.subpath).is_dir()

    async def restore_for_new_task(
        self, container: Container, version: int | None, is_service_active: Callable[[str], bool]
    ) -> str:
        """Undo the syncs that the task supersedes. Return what failed, or "": the task must start in either case.

        `version` is None if it is unknown. `is_service_active` takes a service ID.
        """
        errors = []
        for point in container.record.mounts:
            if point.type not in _PERSISTENT_MOUNT_TYPES:
                continue
            directory = self._locate(point)
            if not directory.journal.exists():
                continue

            journal = await asyncio.to_thread(read_journal, directory.journal_parent)
            if _is_superseded(journal, container, version, is_service_active):
                async with self._acquired(point, container):
                    if error := await self.restore(point):
                        errors.append(f"{point.destination}: {error}")
        return "; ".join(errors)

    async def restore_before_handover(self, volume: str) -> None:
        """Undo the syncs into a named volume. A project volume contains its journal, and is left as it is."""
        if volume in self._volumes.names():
            await self.restore(MountPoint(type="volume", destination="", name=volume))

    async def restore(self, point: MountPoint) -> str:
        """Undo all syncs into a mount. Return the error, or "". After an error, the journal stays for the next attempt."""
        directory = self._locate(point)
        if not directory.journal.exists():
            return ""
        async with self._lock:
            try:
                if directory.journal.exists():
                    await run_in_thread_shielded(restore_originals, directory)
            except (OSError, ValueError) as error:
                log.error("failed to restore the files that watch synced", path=str(directory.data), error=str(error))
                return str(error)
        return ""

    @asynccontextmanager
    async def _acquired(self, point: MountPoint, container: Container) -> AsyncIterator[None]:
        if point.type != "volume":
            yield
            return
        user = f"restore-for-{container.id}"
        await self._volumes.acquire(point.name, user)
        try:
            yield
        finally:
            await self._volumes.release(point.name, user)

    def _locate(self, point: MountPoint) -> JournaledDirectory:
        if point.type == "bind":
            key = format_digest(hashlib.sha256(os.fsencode(point.source)))
            return JournaledDirectory(Path(point.source), self._directory / key)

        data = Path(self._volumes.get(point.name).mountpoint)
        if PATH_KIND_LABEL in point.labels:  # containers see only a subdirectory, so replicas can include the journal
            return JournaledDirectory(data, data)
        return JournaledDirectory(data, data.parent)


def is_persistent_mount(point: MountPoint) -> bool:
    return point.rw and point.type in _PERSISTENT_MOUNT_TYPES


def _is_superseded(
    journal: SyncJournal, container: Container, version: int | None, is_service_active: Callable[[str], bool]
) -> bool:
    """Return whether the task has another version than the synced one, or the synced services are gone, as after a rename."""
    synced = journal.versions.get(container.labels.get(SERVICE_NAME_LABEL, ""))
    if synced is not None:
        return synced != _tag_version(container, version)
    return not any(is_service_active(tag.partition("/")[0]) for tag in journal.versions.values())


def _tag_version(container: Container, version: int | None) -> str:
    """Include the service's ID, because a volume outlives `down`."""
    return f"{container.labels.get(SERVICE_LABEL, '')}/{version}"


def _find_mount(container: Container, path: str) -> MountPoint | None:
    around = (point for point in container.record.mounts if _is_within(path, point.destination))
    return max(around, key=lambda point: len(point.destination), default=None)


def _require_replicated_allowed(path: str, point: MountPoint, options: SyncOptions) -> None:
    """Raise Conflict for a client of 0.5.0, which would not warn."""
    if not options.allows_replicated:
        raise Conflict(
            f"cannot sync {path} into replicated volume {point.name}, because `shoal up` could not restore it after "
            "a failover: upgrade your client, or add it to the watch rule's `ignore` and restart watch"
        )


def _require_no_mount_within(path: str, points: list[MountPoint]) -> None:
    """Raise Conflict if deleting `path` would empty a mount, which holds the application's data and not the checkout's."""
    for point in points:
        if _is_within(point.destination, path):
            raise Conflict(
                f"cannot delete {path}, which would empty the mount at {point.destination}: "
                "restore the local directory, or add it to the watch rule's `ignore`"
            )


def _is_within(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def _resolve_paths(root: str, changes: Mapping[str, FileState]) -> Iterator[tuple[str, FileState]]:
    """Yield the absolute paths that a sync writes. It follows the symlinks in parents, but not in the last component."""
    with open_directory(root) as descriptor:
        for path, state in changes.items():
            parent, name = posixpath.split(posixpath.normpath(f"/{path.lstrip('/')}"))
            yield posixpath.join(resolve_symlinks(descriptor, parent), name), state


def list_archive_changes(archive: IO[bytes], destination: str) -> dict[str, FileState]:
    """Return the state that an uncompressed tar gives each path below `destination`. Blocking. Raises InvalidArgument."""
    os.lseek(archive.fileno(), 0, os.SEEK_SET)

    def locate(name: str) -> str:
        return posixpath.join(destination, *split_tar_member_name(name))

    changes: dict[str, FileState] = {}
    for entry, read_data in read_tar_entries(TarByteReader(read_chunks(archive.fileno()))):
        if entry.type == tarformat.DIRECTORY:
            changes[locate(entry.name)] = FileState(DIRECTORY)
        elif entry.type == tarformat.SYMLINK:
            changes[locate(entry.name)] = FileState(SYMLINK, encode_name(entry.link))
        elif entry.type == tarformat.HARD_LINK and locate(entry.link) in changes:
            changes[locate(entry.name)] = changes[locate(entry.link)]
        elif entry.type == tarformat.FILE:
            digest = hashlib.sha256()
            for view in read_data():
                digest.update(view)
            changes[locate(entry.name)] = FileState(REGULAR_FILE, format_digest(digest), int(entry.mtime))
    return changes
