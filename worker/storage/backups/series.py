"""Groups the snapshots of a volume name into backup series.

A volume that is deleted and created again has the same name but unrelated data, so it starts a new series. A series is identified by
the time at which its volume was first created. Scheduled backups record that time in a tag. Snapshots without the tag (manual backups,
and those of earlier releases) belong to the latest series that had started when they were taken.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Protocol

_SERIES_TAG = re.compile(r"created-([0-9]{1,11})")


class TaggedBackupSnapshot(Protocol):
    @property
    def id(self) -> str: ...

    @property
    def time(self) -> datetime: ...

    @property
    def tags(self) -> Sequence[str] | None: ...


def format_backup_series_tag(created: datetime) -> str:
    return f"created-{int(created.timestamp())}"


def parse_backup_series_tag(snapshot: TaggedBackupSnapshot) -> datetime | None:
    matches = (_SERIES_TAG.fullmatch(tag) for tag in snapshot.tags or ())
    return next((datetime.fromtimestamp(int(match[1]), UTC) for match in matches if match), None)


def series_start_by_snapshot(snapshots: Sequence[TaggedBackupSnapshot]) -> dict[str, datetime]:
    """Return the start time of each snapshot's series, by snapshot ID. There must be at least one snapshot."""
    starts = {start for snapshot in snapshots if (start := parse_backup_series_tag(snapshot))}
    earliest = min(snapshot.time for snapshot in snapshots).replace(microsecond=0)
    return {
        snapshot.id: parse_backup_series_tag(snapshot)
        or max((start for start in starts if start <= snapshot.time), default=earliest)
        for snapshot in snapshots
    }
