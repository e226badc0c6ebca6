"""Keeps what nodes said of their use for a week: one file a day, a line every 5 minutes, and only the newest lines in memory.

Days before yesterday have a line an hour. A crash loses what was not written yet; a line that was cut is passed over.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common import wire
from common.durable import write_file
from manager.usage.points import (
    DAY,
    HOUR,
    RETENTION_DAYS,
    SAMPLE_INTERVAL,
    UsagePoint,
    accumulate_point,
    filter_point,
    resample_points,
)

log = structlog.get_logger()
_decode = msgspec.json.Decoder(UsagePoint).decode


class UsageRecorder:
    """`run()` for as long as the manager runs. Without a folder all is forgotten at its end."""

    def __init__(self, folder: Path | None = None, clock: Callable[[], float] = time.time) -> None:
        self._folder = folder
        self._clock = clock
        self._unwritten: dict[int, UsagePoint] = {}  # not written yet, by `at`
        self._reporters: dict[int, set[str]] = {}  # nodes, by `at`

    def add_report(self, node_id: str, told: wire.Usage) -> None:
        """A node counts once at a time."""
        heard = self._reporters.setdefault(told.at, set())
        if node_id in heard or abs(self._clock() - told.at) > DAY:
            return
        heard.add(node_id)
        accumulate_point(
            self._unwritten.setdefault(told.at, UsagePoint(told.at)),
            UsagePoint(told.at, SAMPLE_INTERVAL, told.services, {node_id: told.node}),
        )

    async def load_reporters(self) -> None:
        """Know who was heard before this manager's start."""
        for point in await self.read(int(self._clock()) - 2 * SAMPLE_INTERVAL, SAMPLE_INTERVAL):
            self._reporters.setdefault(point.at, set()).update(point.nodes)

    async def run(self) -> None:
        await self.load_reporters()
        try:
            while True:
                await asyncio.sleep(SAMPLE_INTERVAL)
                await asyncio.to_thread(self._write, self._take_unwritten(int(self._clock()) - SAMPLE_INTERVAL))
        finally:
            self._write(self._take_unwritten(int(self._clock()) + DAY))

    async def read(self, since: int, step: int, services: frozenset[str] | None = None) -> list[UsagePoint]:
        """All that ended after `since`, of these services or of everything."""
        waiting = [*self._unwritten.values()]
        return await asyncio.to_thread(self._read, since, step, services, waiting)

    def _read(
        self, since: int, step: int, services: frozenset[str] | None, waiting: Iterable[UsagePoint]
    ) -> list[UsagePoint]:
        kept = (
            point
            for day in self._stored_days()
            if (day + 1) * DAY > since
            for point in _read_points(self._day_file(day), since)
        )
        found = (point for part in (kept, waiting) for point in part if point.at + point.seconds > since)
        return resample_points((filter_point(point, services) for point in found), step)

    def _take_unwritten(self, until: int) -> list[UsagePoint]:
        """Those that began before `until` are written; nodes that were away tell the last hour later."""
        taken = [self._unwritten.pop(at) for at in sorted(self._unwritten) if at < until]
        self._reporters = {at: nodes for at, nodes in self._reporters.items() if at > self._clock() - DAY}
        return taken

    def _write(self, points: Iterable[UsagePoint]) -> None:
        if self._folder is None:
            return
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            for point in points:
                file = self._day_file(point.at // DAY)
                if not file.exists():
                    self._compact_files(int(self._clock()) // DAY)
                with open(file, "ab") as lines:
                    lines.write(msgspec.json.encode(point) + b"\n")
        except OSError as error:
            log.warning("what services use could not be written", reason=str(error))

    def _compact_files(self, today: int) -> None:
        """Once a day."""
        for day in self._stored_days():
            if day <= today - RETENTION_DAYS:
                self._day_file(day).unlink()
            elif day < today - 1:
                hours = resample_points(_read_points(self._day_file(day)), HOUR)
                write_file(self._day_file(day), b"".join(msgspec.json.encode(point) + b"\n" for point in hours))

    def _stored_days(self) -> list[int]:
        if self._folder is None or not self._folder.is_dir():
            return []
        return sorted(int(file.name) for file in self._folder.iterdir() if file.name.isdigit())

    def _day_file(self, day: int) -> Path:
        assert self._folder is not None
        return self._folder / str(day)


def _read_points(file: Path, since: int = 0) -> Iterator[UsagePoint]:
    """Those that may have ended later than that: the others are not read whole."""
    with suppress(FileNotFoundError), open(file, "rb") as lines:  # it may go meanwhile
        for line in lines:
            begin = line[1:].partition(b",")[0]
            if begin.isdigit() and int(begin) + HOUR > since:
                with suppress(msgspec.MsgspecError):
                    yield _decode(line)
