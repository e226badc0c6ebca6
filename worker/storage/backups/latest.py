"""Records when this node last backed up each volume, manually or on schedule, so that lists need not open any repository."""

from __future__ import annotations

import asyncio
from datetime import datetime
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import write_file_atomically
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()


class _LatestBackup(msgspec.Struct, frozen=True, kw_only=True):
    lineage: str
    at: datetime


class LatestBackups:
    """The file is only informational: a missing or damaged one counts as empty."""

    def __init__(self, path: Path, volumes: LocalVolumeStore) -> None:
        self._path = path
        self._volumes = volumes
        self._write_lock = asyncio.Lock()
        try:
            self._backups = msgspec.json.decode(path.read_bytes(), type=dict[str, _LatestBackup])
        except (OSError, msgspec.MsgspecError):
            self._backups = {}

    def find_time(self, volume: str) -> datetime | None:
        """Ignore the backup of an earlier volume with the same name."""
        backup = self._backups.get(volume)
        return backup.at if backup and backup.lineage == self._find_lineage(volume) else None

    async def record(self, volume: str, at: datetime) -> None:
        self._backups = {name: backup for name, backup in self._backups.items() if self.find_time(name)}
        self._backups[volume] = _LatestBackup(lineage=self._find_lineage(volume) or "", at=at)
        try:
            async with self._write_lock:
                await asyncio.to_thread(write_file_atomically, self._path, msgspec.json.encode(self._backups))
        except OSError as error:
            log.warning("failed to record the time of a backup", volume=volume, error=str(error))

    def _find_lineage(self, volume: str) -> str | None:
        record = self._volumes.epoch_records().get(volume)
        return record.lineage if record else None
