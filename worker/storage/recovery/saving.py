"""Saves a cluster backup to a restic repository on behalf of the local manager."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping
from contextlib import aclosing
from functools import partial
from pathlib import Path

from common.aio.duties import attempt_duty, watch_progress
from common.errors import Conflict, Forbidden, ShoalError
from common.fs.durable import write_file_atomically
from common.model import Target
from common.model.duty import Duty
from common.protocol.cluster_backup import encrypt_backup, read_backup_header
from common.protocol.cluster_recovery import SaveBackupRequest, SaveBackupResponse
from worker.images.layout import ImageStorageLayout, remove_tree, translate_disk_full
from worker.images.registry.content import RegistryContentStore
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.retention import retry_while_repo_locked
from worker.storage.backups.timing import PRUNE_INTERVAL
from worker.storage.recovery.branches import (
    format_branch_tag,
)
from worker.storage.recovery.snapshots import BLOBS_DIR, CLUSTER_SNAPSHOT_NAME, STATE_FILE, format_series_tag


class ClusterBackupWriter:
    def __init__(self, backups: BackupOperations, layout: ImageStorageLayout, content: RegistryContentStore) -> None:
        self._backups = backups
        self._layout = layout
        self._content = content
        self._next_prune_time = 0.0  # monotonic
        self._lock = asyncio.Lock()  # an attempt of the previous leadership term may still be stopping

    async def save(self, request: SaveBackupRequest) -> SaveBackupResponse:
        """Save a snapshot and apply retention. Raises ShoalError."""
        async with self._lock, attempt_duty(Duty.CLUSTER_BACKUP):
            return await self._save(request)

    async def _save(self, request: SaveBackupRequest) -> SaveBackupResponse:
        target = request.target or self._backups.targets.find(request.schedule.to)
        repository = await self._backups.open_repository(target)
        # Two recoveries from one backup have the same count, but must not expire each other's snapshots.
        series = int(request.branch.started_at.timestamp() * 1e6) if request.branch else request.series
        series_tag = format_series_tag(read_backup_header(request.backup).cluster_id, series)
        tags = [self._backups.cluster_tag, series_tag]
        if request.branch:
            tags.append(format_branch_tag(request.branch))
        passphrase = request.passphrase or default_backup_passphrase(target)
        with translate_disk_full("the cluster backup"):
            directory = self._layout.create_upload_dir()  # on the blobs' file system, and cleaned up after a crash
        try:
            with translate_disk_full("the cluster backup"):
                encrypted = await asyncio.to_thread(encrypt_backup, request.backup, passphrase)
                await asyncio.to_thread(write_file_atomically, directory / STATE_FILE, encrypted)
                warning = await self._link_blobs(request.blobs, directory / BLOBS_DIR)
            snapshot_id = await self._upload(repository, directory, tags)
        finally:
            await remove_tree(directory)
        if not warning:  # otherwise, an older backup may have the only copy of an image
            warning = await self._apply_retention(repository, series_tag, request)
        return SaveBackupResponse(snapshot_id=snapshot_id, warning=warning)

    async def _link_blobs(self, sizes: Mapping[str, int], directory: Path) -> str:
        """Hard-link the blobs into a new directory, fetching them from other nodes if necessary. Describe those that failed."""
        await asyncio.to_thread(directory.mkdir)
        errors = []
        for digest, size in sizes.items():
            try:
                with watch_progress(lambda: True):  # a download has its own idle timeouts
                    async with self._content.local_file(digest, size) as path:
                        await asyncio.to_thread(os.link, path, directory / path.name)
            except ShoalError as error:
                errors.append(error.message)
        return f"{len(errors)} of {len(sizes)} image blobs are missing from the backup: {errors[0]}" if errors else ""

    async def _upload(self, repository: BackupRepository, directory: Path, tags: list[str]) -> str:
        snapshot_id = ""
        # Linking changes a blob's ctime, which would make restic read it again.
        saving = repository.save(CLUSTER_SNAPSHOT_NAME, directory, tags=tags, options=["--ignore-inode"])
        async with aclosing(saving) as messages:
            async for message in messages:
                snapshot_id = message.get("aux", {}).get("ID", snapshot_id)
        return snapshot_id

    async def _apply_retention(self, repository: BackupRepository, series_tag: str, request: SaveBackupRequest) -> str:
        """Forget expired backups, and prune once a day. Return an error message, or ""."""
        keep = request.schedule.keep
        try:
            await retry_while_repo_locked(partial(repository.forget_expired, CLUSTER_SNAPSHOT_NAME, series_tag, keep))
            if keep and time.monotonic() >= self._next_prune_time:
                await self._backups.prune_if_responsible(repository.target)
                self._next_prune_time = time.monotonic() + PRUNE_INTERVAL
        except Conflict:
            pass  # a long operation holds the lock, so the next backup tries again
        except ShoalError as error:
            if request.is_default and isinstance(error, Forbidden):
                return ""
            return f"expired backups could not be removed: {error.message}"
        return ""


def default_backup_passphrase(target: Target) -> bytes:
    return target.key.strip().encode()
