"""Records which snapshots a volume's data descends from, so that older data never replaces a newer replica or backup.

A lineage and an epoch cannot show that a primary's disk was restored from an earlier copy, and neither can a counter, because the
primary counts on. Snapshots are therefore numbered on a timeline, whose random ID only the daemon that started it continues. The
primary records a snapshot before any other node commits it, so a restored disk lacks exactly the snapshots that it has lost.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.fs.durable import write_file_atomically
from common.ids import random_hex_id
from common.model import EPOCH

HISTORY_FILE = "history.json"
MAX_TIMELINES = 50  # a history must fit in a request line


class HistoryPoint(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a snapshot. `number` increases across timelines. `taken_at` is used only in reports."""

    timeline: str
    number: int
    taken_at: datetime = EPOCH


class VolumeHistory(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Lists the last snapshot of each timeline, oldest first. The data supersedes all epochs before `first_epoch`."""

    points: tuple[HistoryPoint, ...] = ()
    first_epoch: int = 0

    @property
    def head(self) -> HistoryPoint | None:
        return self.points[-1] if self.points else None

    def includes(self, point: HistoryPoint | None, epoch: int) -> bool:
        """Return whether this data supersedes a snapshot from `epoch`. The snapshots of earlier releases have no `point`."""
        if point is None or epoch < self.first_epoch:
            return True
        if len(self.points) == MAX_TIMELINES and point.number < self.points[0].number:
            return True
        return any(own.timeline == point.timeline and own.number >= point.number for own in self.points)

    def find_fork_time(self, other: VolumeHistory) -> datetime:
        """Return the time of the last snapshot in both histories, or EPOCH if there is none."""
        others = {point.timeline: point for point in other.points}
        for own in reversed(self.points):
            if own.timeline in others:
                return min(own, others[own.timeline], key=lambda point: point.number).taken_at
        return EPOCH

    def add_snapshot(self, taken_at: datetime, last_added: HistoryPoint | None) -> VolumeHistory:
        """Return the history with a new head. `last_added` is the last head that this process has created."""
        head = self.head
        if head is not None and head == last_added:
            point = HistoryPoint(head.timeline, head.number + 1, taken_at)
            return replace(self, points=(*self.points[:-1], point))

        point = HistoryPoint(random_hex_id()[:12], head.number + 1 if head else 1, taken_at)
        return replace(self, points=(*self.points, point)[-MAX_TIMELINES:])


def read_volume_history(directory: Path) -> VolumeHistory:
    """Return the history in a volume's directory. A damaged one counts as empty, which supersedes nothing."""
    try:
        return msgspec.json.decode((directory / HISTORY_FILE).read_bytes(), type=VolumeHistory)
    except (FileNotFoundError, msgspec.MsgspecError):
        return VolumeHistory()


def write_volume_history(directory: Path, history: VolumeHistory) -> None:
    write_file_atomically(directory / HISTORY_FILE, msgspec.json.encode(history))
