"""Measures the sizes of volumes on request. A measurement reads every directory, so it is shared and reused."""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import structlog

from common.aio.timeouts import wait_event
from common.protocol.volume_usage import VolumeSize
from worker.images.diff import disk_usage
from worker.volumes.base import VolumeInfo
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()
MIN_REUSE_TIME = 5.0  # seconds
IDLE_FACTOR = 20  # a size is reused for this multiple of the time that it took to measure


class _Measurement(NamedTuple):
    volume: VolumeInfo
    size: VolumeSize
    expires_at: float  # monotonic time


class VolumeSizeMeter:
    def __init__(self, volumes: LocalVolumeStore) -> None:
        self._volumes = volumes
        self._measurements: dict[str, _Measurement] = {}
        self._requested = asyncio.Event()
        self._finished = asyncio.Event()

    def find_size(self, volume: VolumeInfo) -> VolumeSize | None:
        measurement = self._find_measurement(volume)
        return measurement.size if measurement else None

    async def refresh(self, timeout: float) -> None:
        """Measure the outdated sizes. After `timeout` seconds, return and let that continue in the background."""
        self._finished.clear()
        self._requested.set()
        await wait_event(timeout, self._finished)

    async def run(self) -> None:
        while True:
            await self._requested.wait()
            for volume in filter(self._is_outdated, self._volumes.list()):
                await self._measure(volume)

            names = self._volumes.names()
            self._measurements = {name: each for name, each in self._measurements.items() if name in names}
            self._requested.clear()
            self._finished.set()

    def _find_measurement(self, volume: VolumeInfo) -> _Measurement | None:
        """Ignore the measurement of an earlier volume with the same name."""
        measurement = self._measurements.get(volume.name)
        return measurement if measurement and measurement.volume is volume else None

    def _is_outdated(self, volume: VolumeInfo) -> bool:
        if volume.options:  # it mounts another file system
            return False
        measurement = self._find_measurement(volume)
        return measurement is None or measurement.expires_at <= time.monotonic()

    async def _measure(self, volume: VolumeInfo) -> None:
        started = time.monotonic()
        try:
            used = await asyncio.to_thread(disk_usage, Path(volume.mountpoint))
        except OSError as error:
            log.warning("failed to measure volume", volume=volume.name, error=str(error))
            return

        finished = time.monotonic()
        expires_at = finished + max(MIN_REUSE_TIME, IDLE_FACTOR * (finished - started))
        size = VolumeSize(bytes=used, measured_at=datetime.now(UTC))
        self._measurements[volume.name] = _Measurement(volume, size, expires_at)
