"""Stores a week of usage reports, in one file per day with one line per 5 minutes. Only the newest points stay in memory.

Days before yesterday are downsampled to one line per hour. A crash loses unwritten points, and truncated lines are skipped.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import write_file_atomically
from common.protocol import wire
from common.web.request_history import add_route_samples
from manager.dispatcher.usage.points import (
    DAY,
    HOUR,
    RETENTION_DAYS,
    SAMPLE_INTERVAL,
    UsagePoint,
    accumulate_usage_point,
    filter_usage_point,
    resample_points,
)

log = structlog.get_logger()
_decode = msgspec.json.Decoder(UsagePoint).decode


class UsageRecorder:
    """Buffers usage reports, which `run` periodically writes to `directory`. If that is None, nothing is persisted."""

    def __init__(self, directory: Path | None = None, clock: Callable[[], float] = time.time) -> None:
        self._directory = directory
        self._clock = clock
        self._unwritten: dict[int, UsagePoint] = {}  # by `at`
        self._reporters: dict[int, set[str]] = {}  # node IDs by `at`

    def add_report(self, node_id: str, report: wire.Usage) -> None:
        """Add a node's report, ignoring duplicates for the same interval and timestamps that are more than a day off."""
        reporters = self._reporters.setdefault(report.at, set())
        if node_id in reporters or abs(self._clock() - report.at) > DAY:
            return
        reporters.add(node_id)
        loads = {node_id: report.load} if report.load else {}
        accumulate_usage_point(
            self._unwritten.setdefault(report.at, UsagePoint(report.at)),
            UsagePoint(report.at, SAMPLE_INTERVAL, report.services, {node_id: report.node}, loads=loads),
        )
        for at, samples in report.history.items():
            if abs(self._clock() - at) <= DAY:
                add_route_samples(self._unwritten.setdefault(at, UsagePoint(at)).routes, samples)

    async def load_recent_reporting_nodes(self) -> None:
        """Load which nodes reported shortly before this manager started, so that they are not counted twice."""
        for point in await self.read(int(self._clock()) - 2 * SAMPLE_INTERVAL, SAMPLE_INTERVAL):
            self._reporters.setdefault(point.at, set()).update(point.nodes)

    async def run(self) -> None:
        await self.load_recent_reporting_nodes()
        try:
            while True:
                await asyncio.sleep(SAMPLE_INTERVAL)
                await asyncio.to_thread(self._write, self._take_unwritten(int(self._clock()) - SAMPLE_INTERVAL))
        finally:
            self._write(self._take_unwritten(int(self._clock()) + DAY))

    async def read(self, since: int, step: int, keys: frozenset[str] | None = None) -> list[UsagePoint]:
        """Return the points that end after `since`, in steps of `step` seconds. `filter_usage_point` applies `keys`."""
        unwritten = [*self._unwritten.values()]
        return await asyncio.to_thread(self._read, since, step, keys, unwritten)

    def _read(
        self, since: int, step: int, keys: frozenset[str] | None, unwritten: Iterable[UsagePoint]
    ) -> list[UsagePoint]:
        stored = (
            point
            for day in self._stored_days()
            if (day + 1) * DAY > since
            for point in _read_points(self._day_file(day), since)
        )
        points = (point for source in (stored, unwritten) for point in source if point.at + point.seconds > since)
        return resample_points((filter_usage_point(point, keys) for point in points), step)

    def _take_unwritten(self, until: int) -> list[UsagePoint]:
        """Pop the points that start before `until`. Reporters are kept longer: a reconnecting node resends an hour of reports."""
        points = [self._unwritten.pop(at) for at in sorted(self._unwritten) if at < until]
        cutoff = self._clock() - DAY
        self._reporters = {at: nodes for at, nodes in self._reporters.items() if at > cutoff}
        return points

    def _write(self, points: Iterable[UsagePoint]) -> None:
        if self._directory is None:
            return
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            for point in points:
                file = self._day_file(point.at // DAY)
                if not file.exists():
                    self._compact_files(int(self._clock()) // DAY)
                with open(file, "ab") as lines:
                    lines.write(msgspec.json.encode(point) + b"\n")
        except OSError as error:
            log.warning("failed to write usage history", reason=str(error))

    def _compact_files(self, today: int) -> None:
        """Delete expired files and downsample older ones. Runs once a day."""
        for day in self._stored_days():
            if day <= today - RETENTION_DAYS:
                self._day_file(day).unlink()
            elif day < today - 1:
                hours = resample_points(_read_points(self._day_file(day)), HOUR)
                write_file_atomically(
                    self._day_file(day), b"".join(msgspec.json.encode(point) + b"\n" for point in hours)
                )

    def _stored_days(self) -> list[int]:
        if self._directory is None or not self._directory.is_dir():
            return []
        return sorted(int(file.name) for file in self._directory.iterdir() if file.name.isdigit())

    def _day_file(self, day: int) -> Path:
        assert self._directory is not None
        return self._directory / str(day)


def _read_points(file: Path, since: int = 0) -> Iterator[UsagePoint]:
    """Yield the points that may end after `since`, skipping the other lines without decoding them."""
    with suppress(FileNotFoundError), open(file, "rb") as lines:  # the file may be deleted concurrently
        for line in lines:
            start = line[1:].partition(b",")[0]
            if start.isdigit() and int(start) + HOUR > since:
                with suppress(msgspec.MsgspecError):
                    yield _decode(line)
