"""Tracks which project volumes hold only the files of their image, so that the managers can recreate them after this node is lost."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeVar

from common.aio.timeouts import sleep_aligned
from common.errors import NotFound
from common.project_paths import DATA_PATH, PATH_KIND_LABEL
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_usage import ImageMatch, compare_with_image, read_tree_signature

T = TypeVar("T")

POLL_INTERVAL = 6.0  # seconds
MAX_POLL_DELAY = 60.0  # seconds; if a poll is later than this, the results are outdated
_MAX_CPU_SHARE = 0.002  # of one core, which is less than an idle node uses; large trees are polled less often


class _Check(NamedTuple):
    """Holds the result for a volume's data. `lineage` and `epoch` change when other data takes the volume's name."""

    lineage: str
    epoch: int
    signature: int | None
    match: ImageMatch


class ProjectVolumeWatcher:
    """Polls the volumes of project paths. Once the application has written to one, it is not checked again."""

    def __init__(self, volumes: LocalVolumeStore) -> None:
        self._volumes = volumes
        self._checks: dict[str, _Check] = {}  # by volume name
        self._next_poll_time = 0.0  # monotonic

    def matches_image(self, name: str) -> bool:
        if time.monotonic() > self._next_poll_time + MAX_POLL_DELAY:
            return False
        check = self._find_check(name)
        return check is not None and check.match is ImageMatch.EQUAL

    async def run(self) -> None:
        while True:
            interval = await self.poll()
            if interval > POLL_INTERVAL:
                await asyncio.sleep(interval)
            else:
                await sleep_aligned(POLL_INTERVAL)

    async def poll(self) -> float:
        """Check each volume, and return the seconds until the next poll."""
        names = [info.name for info in self._volumes.list() if (info.labels or {}).get(PATH_KIND_LABEL) == DATA_PATH]
        self._checks = {name: self._checks[name] for name in names if name in self._checks}

        cpu_seconds = 0.0
        for name in names:
            with suppress(NotFound):  # it was removed meanwhile
                cpu_seconds += await self._check(name)

        interval = max(POLL_INTERVAL, cpu_seconds / _MAX_CPU_SHARE)
        self._next_poll_time = time.monotonic() + interval
        return interval

    async def _check(self, name: str) -> float:
        """Return the CPU seconds that the next check will take, even if nothing changes."""
        previous = self._find_check(name)
        if previous and previous.match is ImageMatch.WRITTEN:
            return 0.0

        lineage, epoch = self._identify(name)
        directory = Path(self._volumes.get(name).mountpoint)
        signature, cpu_seconds = await asyncio.to_thread(_measure_cpu, read_tree_signature, directory)
        if previous and signature is not None and signature == previous.signature:
            return cpu_seconds

        self._checks.pop(name, None)
        match, comparison_seconds = await asyncio.to_thread(_measure_cpu, compare_with_image, directory)
        self._checks[name] = _Check(lineage, epoch, signature, match)
        is_compared_again = signature is None and match is not ImageMatch.WRITTEN
        return cpu_seconds + comparison_seconds if is_compared_again else cpu_seconds

    def _find_check(self, name: str) -> _Check | None:
        check = self._checks.get(name)
        return check if check and (check.lineage, check.epoch) == self._identify(name) else None

    def _identify(self, name: str) -> tuple[str, int]:
        record = self._volumes.epoch_records().get(name)
        return (record.lineage, record.epoch) if record else ("", 0)


def _measure_cpu(scan: Callable[[Path], T], directory: Path) -> tuple[T, float]:
    start = time.thread_time()
    result = scan(directory)
    return result, time.thread_time() - start
