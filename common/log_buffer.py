"""Merges logs in timestamp order, a batch of lines at a time. Performs no I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from datetime import datetime
from typing import Generic, TypeVar

TimeT = TypeVar("TimeT", int, datetime)
LineT = TypeVar("LineT")


class LogBuffer(Generic[TimeT, LineT]):
    """Holds the next lines of one log, and the times by which they are merged."""

    def __init__(self) -> None:
        self.times: list[TimeT] = []
        self.lines: list[LineT] = []

    def extend(self, times: Iterable[TimeT], lines: Iterable[LineT]) -> None:
        """Append lines. They keep their order even if the clock was set back, because only the times are sorted."""
        self.times += times
        self.times.sort()
        self.lines += lines


def pop_merged_lines(buffers: Iterable[LogBuffer[TimeT, LineT]], until: TimeT | None) -> list[LineT]:
    """Remove the lines up to and including the time `until`, or all lines if it is None, and return them in order."""
    times: list[TimeT] = []
    lines: list[LineT] = []
    for buffer in buffers:
        count = len(buffer.times) if until is None else bisect_right(buffer.times, until)
        if count:
            times += buffer.times[:count]
            lines += buffer.lines[:count]
            del buffer.times[:count]
            del buffer.lines[:count]

    order = sorted(range(len(times)), key=times.__getitem__)
    return [lines[index] for index in order]
